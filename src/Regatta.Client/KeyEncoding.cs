using System.Buffers;
using System.Text;
using System.Text.Unicode;
using Google.Protobuf;

namespace Regatta.Client;

/// <summary>
/// Converts between stored keys and strings without loss, so that two keys never become one. A byte that is not part of valid UTF-8 becomes
/// an unpaired surrogate, from U+DC80 to U+DCFF. This is Python's "surrogateescape" (PEP 383).
/// </summary>
internal static class KeyEncoding
{
    private const int EscapeBase = 0xDC00;
    private const int MaxBytesPerChar = 3;

    public static string Decode(ReadOnlySpan<byte> key)
    {
        if (Utf8.IsValid(key))
            return Encoding.UTF8.GetString(key);
        char[] text = new char[key.Length];
        int length = 0;
        while (true)
        {
            OperationStatus status = Utf8.ToUtf16(key, text.AsSpan(length), out int read, out int written, replaceInvalidSequences: false);
            length += written;
            if (status == OperationStatus.Done)
                return new string(text, 0, length);
            text[length++] = (char)(EscapeBase + key[read]);
            key = key[(read + 1)..];
        }
    }

    /// <exception cref="ArgumentException">The key has an unpaired surrogate that stands for no byte.</exception>
    public static ByteString Encode(string key)
    {
        ArgumentNullException.ThrowIfNull(key);
        byte[] bytes = new byte[key.Length * MaxBytesPerChar];
        int length = 0;
        ReadOnlySpan<char> rest = key;
        while (true)
        {
            OperationStatus status =
                Utf8.FromUtf16(rest, bytes.AsSpan(length), out int read, out int written, replaceInvalidSequences: false);
            length += written;
            if (status == OperationStatus.Done)
                return UnsafeByteOperations.UnsafeWrap(bytes.AsMemory(0, length));
            int escaped = rest[read] - EscapeBase;
            if (escaped is < 0x80 or > 0xFF)
                throw new ArgumentException("The key is not valid Unicode: it has half of a surrogate pair.", nameof(key));
            bytes[length++] = (byte)escaped;
            rest = rest[(read + 1)..];
        }
    }
}
