<?xml version="1.0" encoding="UTF-8"?>
<!--
The messages of the exchange on Aeron Cluster. The folder sbe has the output of sbe-tool 1.33.2:

    java -cp sbe-tool.jar:agrona.jar uk.co.real_logic.sbe.SbeTool exchange.xml

With -Dsbe.target.language=Rust, that command writes the sources of the crate exchange-sbe.
-->
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="sbe" id="7" version="0"
                   byteOrder="littleEndian">
    <types>
        <composite name="messageHeader">
            <type name="blockLength" primitiveType="uint16"/>
            <type name="templateId" primitiveType="uint16"/>
            <type name="schemaId" primitiveType="uint16"/>
            <type name="version" primitiveType="uint16"/>
        </composite>
        <enum name="Kind" encodingType="uint8">
            <validValue name="BUY">0</validValue>
            <validValue name="SELL">1</validValue>
            <validValue name="CANCEL">2</validValue>
            <validValue name="TRADE">3</validValue>
        </enum>
    </types>
    <sbe:message name="Order" id="1" description="A limit order, or the cancel of one">
        <field name="id" id="1" type="int64"/>
        <field name="price" id="2" type="int64"/>
        <field name="amount" id="3" type="int64"/>
        <field name="firm" id="4" type="int32"/>
        <field name="instrument" id="5" type="uint16"/>
        <field name="kind" id="6" type="Kind"/>
    </sbe:message>
    <sbe:message name="Answer" id="2" description="A negative open amount is a rejection">
        <field name="open" id="1" type="int64"/>
        <field name="trades" id="2" type="int64"/>
        <field name="volume" id="3" type="int64"/>
    </sbe:message>
    <sbe:message name="Event" id="3" description="A fill on a session, or else market data">
        <field name="id" id="1" type="int64" description="In market data, the order's number"/>
        <field name="price" id="2" type="int64"/>
        <field name="amount" id="3" type="int64"/>
        <field name="time" id="4" type="int64"/>
        <field name="sequence" id="5" type="int64" description="Counts for each instrument"/>
        <field name="topic" id="6" type="int32" description="The firm, or the instrument"/>
        <field name="kind" id="7" type="Kind"/>
    </sbe:message>
</sbe:messageSchema>
