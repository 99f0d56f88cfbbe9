using Google.Protobuf;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Sweep;

/// <summary>Numbered keys under one prefix, whose values all have the same size.</summary>
internal sealed record KeySet(string Prefix, int Count, int ValueBytes)
{
    public static readonly KeySet Of128B = new("small", 100_000, 128);
    public static readonly KeySet Of4kB = new("medium", 10_000, 4_000);
    public static readonly KeySet Of100kB = new("large", 1_000, 100_000);
    public static readonly KeySet Of1MB = new("huge", 20, 1_000_000);

    /// <summary>For counting written bytes, which compression would hide.</summary>
    public static readonly KeySet Incompressible = new("random", 100, 1_000_000) { Values = ValueSource.RandomBytes };

    public ValueSource Values { get; init; } = ValueSource.Json;

    /// <summary>The start of the range that has all keys of the set.</summary>
    public ByteString Start => ByteString.CopyFromUtf8(Prefix + "/");

    /// <summary>The exclusive end of that range.</summary>
    public ByteString End => ByteString.CopyFromUtf8(Prefix + "0");

    public string Name(int number) => $"{Prefix}/{number:D10}";

    public ByteString Key(int number) => ByteString.CopyFromUtf8(Name(number));

    /// <summary>A linearizable read of all keys.</summary>
    public RangeRequest All() => new() { Key = Start, RangeEnd = End };
}
