/* Generated SBE (Simple Binary Encoding) message codec. */
package sbe;

@SuppressWarnings("all")
public enum Kind
{
    BUY((short)0),

    SELL((short)1),

    CANCEL((short)2),

    TRADE((short)3),

    /**
     * To be used to represent not present or null.
     */
    NULL_VAL((short)255);

    private final short value;

    Kind(final short value)
    {
        this.value = value;
    }

    /**
     * The raw encoded value in the Java type representation.
     *
     * @return the raw value encoded.
     */
    public short value()
    {
        return value;
    }

    /**
     * Lookup the enum value representing the value.
     *
     * @param value encoded to be looked up.
     * @return the enum value representing the value.
     */
    public static Kind get(final short value)
    {
        switch (value)
        {
            case 0: return BUY;
            case 1: return SELL;
            case 2: return CANCEL;
            case 3: return TRADE;
            case 255: return NULL_VAL;
        }

        throw new IllegalArgumentException("Unknown value: " + value);
    }
}
