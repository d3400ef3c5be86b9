/* Generated SBE (Simple Binary Encoding) message codec. */
package sbe;

import org.agrona.DirectBuffer;


/**
 * A negative open amount is a rejection
 */
@SuppressWarnings("all")
public final class AnswerDecoder
{
    public static final int BLOCK_LENGTH = 24;
    public static final int TEMPLATE_ID = 2;
    public static final int SCHEMA_ID = 7;
    public static final int SCHEMA_VERSION = 0;
    public static final String SEMANTIC_VERSION = "";
    public static final java.nio.ByteOrder BYTE_ORDER = java.nio.ByteOrder.LITTLE_ENDIAN;

    private final AnswerDecoder parentMessage = this;
    private DirectBuffer buffer;
    private int offset;
    private int limit;
    int actingBlockLength;
    int actingVersion;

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

    public DirectBuffer buffer()
    {
        return buffer;
    }

    public int offset()
    {
        return offset;
    }

    public AnswerDecoder wrap(
        final DirectBuffer buffer,
        final int offset,
        final int actingBlockLength,
        final int actingVersion)
    {
        if (buffer != this.buffer)
        {
            this.buffer = buffer;
        }
        this.offset = offset;
        this.actingBlockLength = actingBlockLength;
        this.actingVersion = actingVersion;
        limit(offset + actingBlockLength);

        return this;
    }

    public AnswerDecoder wrapAndApplyHeader(
        final DirectBuffer buffer,
        final int offset,
        final MessageHeaderDecoder headerDecoder)
    {
        headerDecoder.wrap(buffer, offset);

        final int templateId = headerDecoder.templateId();
        if (TEMPLATE_ID != templateId)
        {
            throw new IllegalStateException("Invalid TEMPLATE_ID: " + templateId);
        }

        return wrap(
            buffer,
            offset + MessageHeaderDecoder.ENCODED_LENGTH,
            headerDecoder.blockLength(),
            headerDecoder.version());
    }

    public AnswerDecoder sbeRewind()
    {
        return wrap(buffer, offset, actingBlockLength, actingVersion);
    }

    public int sbeDecodedLength()
    {
        final int currentLimit = limit();
        sbeSkip();
        final int decodedLength = encodedLength();
        limit(currentLimit);

        return decodedLength;
    }

    public int actingVersion()
    {
        return actingVersion;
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

    public long open()
    {
        return buffer.getLong(offset + 0, BYTE_ORDER);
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

    public long trades()
    {
        return buffer.getLong(offset + 8, BYTE_ORDER);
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

    public long volume()
    {
        return buffer.getLong(offset + 16, BYTE_ORDER);
    }


    public String toString()
    {
        if (null == buffer)
        {
            return "";
        }

        final AnswerDecoder decoder = new AnswerDecoder();
        decoder.wrap(buffer, offset, actingBlockLength, actingVersion);

        return decoder.appendTo(new StringBuilder()).toString();
    }

    public StringBuilder appendTo(final StringBuilder builder)
    {
        if (null == buffer)
        {
            return builder;
        }

        final int originalLimit = limit();
        limit(offset + actingBlockLength);
        builder.append("[Answer](sbeTemplateId=");
        builder.append(TEMPLATE_ID);
        builder.append("|sbeSchemaId=");
        builder.append(SCHEMA_ID);
        builder.append("|sbeSchemaVersion=");
        if (parentMessage.actingVersion != SCHEMA_VERSION)
        {
            builder.append(parentMessage.actingVersion);
            builder.append('/');
        }
        builder.append(SCHEMA_VERSION);
        builder.append("|sbeBlockLength=");
        if (actingBlockLength != BLOCK_LENGTH)
        {
            builder.append(actingBlockLength);
            builder.append('/');
        }
        builder.append(BLOCK_LENGTH);
        builder.append("):");
        builder.append("open=");
        builder.append(this.open());
        builder.append('|');
        builder.append("trades=");
        builder.append(this.trades());
        builder.append('|');
        builder.append("volume=");
        builder.append(this.volume());

        limit(originalLimit);

        return builder;
    }
    
    public AnswerDecoder sbeSkip()
    {
        sbeRewind();

        return this;
    }
}
