using System.Text;
using Google.Protobuf;

namespace Regatta.Client;

/// <summary>Converts a key prefix to the <c>key</c> and <c>range_end</c> fields of a request.</summary>
public static class KeyRanges
{
    private static readonly UTF8Encoding StrictUtf8 = new(encoderShouldEmitUTF8Identifier: false, throwOnInvalidBytes: true);

    /// <summary>Returns the range of all keys that start with a prefix.</summary>
    /// <param name="prefix">The key prefix, or empty for all keys.</param>
    /// <returns>The values for a request's <c>key</c> and <c>range_end</c> fields.</returns>
    /// <exception cref="ArgumentException">The prefix has half of a surrogate pair.</exception>
    public static (ByteString First, ByteString AfterLast) OfPrefix(string prefix)
    {
        if (string.IsNullOrEmpty(prefix))
            return (ByteString.CopyFrom(0), ByteString.CopyFrom(0));
        ByteString key = ByteString.CopyFrom(prefix, StrictUtf8);
        byte[] rangeEnd = key.ToByteArray();
        // The increment cannot overflow, because UTF-8 never contains the byte 0xff.
        rangeEnd[^1]++;
        return (key, UnsafeByteOperations.UnsafeWrap(rangeEnd));
    }
}
