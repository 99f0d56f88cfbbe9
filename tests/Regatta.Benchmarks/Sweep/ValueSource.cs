using System.Text;
using Google.Protobuf;

namespace Regatta.Benchmarks.Sweep;

/// <summary>Bytes from which values are cut, so that the client spends no time on making them. They are the same in every run.</summary>
internal sealed class ValueSource
{
    private const int TotalBytes = 8_000_000;

    private readonly Lazy<byte[]> _bytes;

    private ValueSource(Func<Random, byte[]> create) => _bytes = new(() => create(new Random(1)));

    /// <summary>Records with a random id, which compress as configuration does.</summary>
    public static ValueSource Json { get; } = new(static random =>
    {
        StringBuilder text = new();
        while (text.Length < TotalBytes)
            text.Append($$"""{"id":"{{random.GetHexString(20, lowercase: true)}}","enabled":true,"weight":{{random.Next(1000)}}},""");
        return Encoding.ASCII.GetBytes(text.ToString());
    });

    public static ValueSource RandomBytes { get; } = new(static random =>
    {
        byte[] bytes = new byte[TotalBytes];
        random.NextBytes(bytes);
        return bytes;
    });

    /// <param name="length">At most 8,000,000.</param>
    public ByteString Next(Random random, int length) =>
        UnsafeByteOperations.UnsafeWrap(_bytes.Value.AsMemory(random.Next(TotalBytes - length), length));
}
