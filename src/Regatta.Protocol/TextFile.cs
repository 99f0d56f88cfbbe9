using System.Runtime.InteropServices;
using System.Text;
using System.Text.Unicode;

namespace Regatta.Protocol;

/// <summary>Turns the bytes of users' files into text: UTF-8, unless a byte order mark names UTF-16 or UTF-32. Thread-safe.</summary>
internal static class TextFile
{
    public const int MaxBytes = 16 << 20;

    // Without a preamble of its own, a reader that meets UTF-8's byte order mark switches to an encoding that replaces invalid bytes.
    private static readonly UTF8Encoding StrictUtf8 = new(encoderShouldEmitUTF8Identifier: true, throwOnInvalidBytes: true);

    /// <summary>The reader throws <see cref="DecoderFallbackException"/> at invalid UTF-8, and leaves the stream open.</summary>
    public static StreamReader OpenReader(Stream bytes, int bufferSize = 1024) =>
        new(bytes, StrictUtf8, detectEncodingFromByteOrderMarks: true, bufferSize, leaveOpen: true);

    /// <exception cref="IOException">The file cannot be read, is larger than <see cref="MaxBytes"/>, or is not text.</exception>
    public static string Read(string path)
    {
        using FileStream file = File.OpenRead(path);
        return Read(file, path, MaxBytes);
    }

    /// <param name="name">The input's name, for errors.</param>
    /// <exception cref="IOException">The input cannot be read, is too large, or is not text.</exception>
    public static string Read(Stream input, string name, int maxBytes)
    {
        if (input.CanSeek && input.Length > maxBytes)
            throw TooLargeError(name, maxBytes);
        // A pipe has no length, and a device reports 0.
        using MemoryStream bytes = new(input.CanSeek ? (int)input.Length : 0);
        Span<byte> chunk = stackalloc byte[16 << 10];
        for (int count; (count = input.Read(chunk)) > 0;)
        {
            if (bytes.Length + count > maxBytes)
                throw TooLargeError(name, maxBytes);
            bytes.Write(chunk[..count]);
        }

        return Decode(bytes.GetBuffer().AsMemory(0, (int)bytes.Length), name);
    }

    /// <exception cref="IOException">The bytes are not text.</exception>
    public static string Decode(ReadOnlyMemory<byte> bytes, string name)
    {
        ArraySegment<byte> array = MemoryMarshal.TryGetArray(bytes, out ArraySegment<byte> segment) ? segment : bytes.ToArray();
        using StreamReader reader = OpenReader(new MemoryStream(array.Array!, array.Offset, array.Count));
        try
        {
            string text = reader.ReadToEnd();
            ThrowIfBinary(text, name);
            return text;
        }
        catch (DecoderFallbackException)
        {
            throw NotUtf8Error(name, bytes.Span[..Utf8.IndexOfInvalidSubsequence(bytes.Span)].Count((byte)'\n') + 1);
        }
    }

    /// <summary>UTF-16 without a byte order mark is valid UTF-8 too, and would be a pattern or a name that matches nothing.</summary>
    public static void ThrowIfBinary(ReadOnlySpan<char> text, string name)
    {
        if (text.Contains('\0'))
            throw new IOException($"{name} has NUL characters, so it is binary, or UTF-16 without a byte order mark; save it as UTF-8");
    }

    public static IOException NotUtf8Error(string name, long line) =>
        new($"{name}, line {line}: this is not UTF-8, but another encoding such as Windows-1252, or binary data; save it as UTF-8");

    public static IOException TooLargeError(string name, int maxBytes) =>
        new($"{name} has more than {maxBytes >> 20} MiB, which is the limit for this input");
}
