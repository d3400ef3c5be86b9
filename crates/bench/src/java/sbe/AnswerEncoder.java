/* Generated SBE (Simple Binary Encoding) message codec. */
package sbe;

import org.agrona.MutableDirectBuffer;


/**
 * A negative open amount is a rejection
 */
@SuppressWarnings("all")
public final class AnswerEncoder
{
    public static final int BLOCK_LENGTH = 24;
    public static final int TEMPLATE_ID = 2;
    public static final int SCHEMA_ID = 7;
    public static final int SCHEMA_VERSION = 0;
    public static final String SEMANTIC_VERSION = "";
    public static final java.nio.ByteOrder BYTE_ORDER = java.nio.ByteOrder.LITTLE_ENDIAN;

    private final AnswerEncoder parentMessage = this;
    private MutableDirectBuffer buffer;
    private int offset;
    private int limit;

    public int sbeBlockLength()
    {
        return BLOCK_LENGTH;
    }

    public int sbeTemplateId()
    {
        return TEMPLATE_ID;
    }

    public int sbeSchemaId()
    {
        return SCHEMA_ID;
    }

    public int sbeSchemaVersion()
    {
        return SCHEMA_VERSION;
    }

    public String sbeSemanticType()
    {
        return "";
    }

    public MutableDirectBuffer buffer()
    {
        return buffer;
    }

    public int offset()
    {
        return offset;
    }

    public AnswerEncoder wrap(final MutableDirectBuffer buffer, final int offset)
    {
        if (buffer != this.buffer)
        {
            this.buffer = buffer;
        }
        this.offset = offset;
        limit(offset + BLOCK_LENGTH);

        return this;
    }

    public AnswerEncoder wrapAndApplyHeader(
        final MutableDirectBuffer buffer, final int offset, final MessageHeaderEncoder headerEncoder)
    {
        headerEncoder
            .wrap(buffer, offset)
            .blockLength(BLOCK_LENGTH)
            .templateId(TEMPLATE_ID)
            .schemaId(SCHEMA_ID)
            .version(SCHEMA_VERSION);

        return wrap(buffer, offset + MessageHeaderEncoder.ENCODED_LENGTH);
    }

    public int encodedLength()
    {
        return limit - offset;
    }

    public int limit()
    {
        return limit;
    }

    public void limit(final int limit)
    {
        this.limit = limit;
    }

    public static int openId()
    {
        return 1;
    }

    public static int openSinceVersion()
    {
        return 0;
    }

    public static int openEncodingOffset()
    {
        return 0;
    }

    public static int openEncodingLength()
    {
        return 8;
    }

    public static String openMetaAttribute(final MetaAttribute metaAttribute)
    {
        if (MetaAttribute.PRESENCE == metaAttribute)
        {
            return "required";
        }

        return "";
    }

    public static long openNullValue()
    {
        return -9223372036854775808L;
    }

    public static long openMinValue()
    {
        return -9223372036854775807L;
    }

    public static long openMaxValue()
    {
        return 9223372036854775807L;
    }

    public AnswerEncoder open(final long value)
    {
        buffer.putLong(offset + 0, value, BYTE_ORDER);
        return this;
    }


    public static int tradesId()
    {
        return 2;
    }

    public static int tradesSinceVersion()
    {
        return 0;
    }

    public static int tradesEncodingOffset()
    {
        return 8;
    }

    public static int tradesEncodingLength()
    {
        return 8;
    }

    public static String tradesMetaAttribute(final MetaAttribute metaAttribute)
    {
        if (MetaAttribute.PRESENCE == metaAttribute)
        {
            return "required";
        }

        return "";
    }

    public static long tradesNullValue()
    {
        return -9223372036854775808L;
    }

    public static long tradesMinValue()
    {
        return -9223372036854775807L;
    }

    public static long tradesMaxValue()
    {
        return 9223372036854775807L;
    }

    public AnswerEncoder trades(final long value)
    {
        buffer.putLong(offset + 8, value, BYTE_ORDER);
        return this;
    }


    public static int volumeId()
    {
        return 3;
    }

    public static int volumeSinceVersion()
    {
        return 0;
    }

    public static int volumeEncodingOffset()
    {
        return 16;
    }

    public static int volumeEncodingLength()
    {
        return 8;
    }

    public static String volumeMetaAttribute(final MetaAttribute metaAttribute)
    {
        if (MetaAttribute.PRESENCE == metaAttribute)
        {
            return "required";
        }

        return "";
    }

    public static long volumeNullValue()
    {
        return -9223372036854775808L;
    }

    public static long volumeMinValue()
    {
        return -9223372036854775807L;
    }

    public static long volumeMaxValue()
    {
        return 9223372036854775807L;
    }

    public AnswerEncoder volume(final long value)
    {
        buffer.putLong(offset + 16, value, BYTE_ORDER);
        return this;
    }


    public String toString()
    {
        if (null == buffer)
        {
            return "";
        }

        return appendTo(new StringBuilder()).toString();
    }

    public StringBuilder appendTo(final StringBuilder builder)
    {
        if (null == buffer)
        {
            return builder;
        }

        final AnswerDecoder decoder = new AnswerDecoder();
        decoder.wrap(buffer, offset, BLOCK_LENGTH, SCHEMA_VERSION);

        return decoder.appendTo(builder);
    }
}
