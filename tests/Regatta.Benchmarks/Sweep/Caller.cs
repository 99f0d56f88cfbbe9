using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Sweep;

/// <summary>
/// Makes the calls of the sweep, one at a time. Its keys and values follow from its seed. Every call checks its answer and throws
/// <see cref="IOException"/> if it is wrong, so that a fast error never counts.
/// </summary>
internal sealed partial class Caller(SweepClient client, int seed)
{
    private readonly Random _random = new(seed);

    private KV.KVClient Kv => new(client.NextChannel());

    private static void Expect(string subject, long expected, long actual)
    {
        if (actual != expected)
            throw new IOException($"wrong answer: {subject} is {actual}, and should be {expected}");
    }

    private static void ExpectKeys(RepeatedField<KeyValue> found, int count, int valueBytes)
    {
        Expect("the number of keys", count, found.Count);
        foreach (KeyValue pair in found)
            Expect("the size of a value", valueBytes, pair.Value.Length);
    }

    private ByteString AnyKey(KeySet keys) => keys.Key(_random.Next(keys.Count));

    private ByteString NextValue(KeySet keys) => keys.Values.Next(_random, keys.ValueBytes);
}
