using System.Runtime.InteropServices;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv;

/// <summary>
/// Estimates which keys and tables get the most calls on this node. It samples every 32nd call and counts the keys with the Misra-Gries
/// algorithm (1982). This finds every key whose share of the samples exceeds 1 / <see cref="Kept"/>. Thread-safe.
/// </summary>
internal sealed class HotKeys(TimeProvider time)
{
    public const int Kept = 512;

    // One in this many calls is sampled. Must be a power of two.
    private const int Sampled = 32;

    private const int MostReported = 100;
    private const int MostKeyBytes = 1024;
    private const int MostTables = 10_000;

    private static readonly TimeSpan Period = TimeSpan.FromSeconds(5);

    [ThreadStatic]
    private static int _calls;

    private readonly Lock _gate = new();
    private Counts _now = new(time.GetTimestamp());
    private Counts? _before;

    /// <summary>Call this for every write. Only a sample of the calls is counted in the statistics.</summary>
    public void Count(ByteString table, TableCommand command)
    {
        if (IsSampled() && Key(command) is { } key)
            Add(table, key, isWrite: true);
    }

    /// <summary>Call this for every read. Only a sample of the calls is counted in the statistics.</summary>
    public void Count(ByteString table, Query query)
    {
        if (IsSampled() && Key(query) is { } key)
            Add(table, key, isWrite: false);
    }

    /// <summary>Returns the busiest keys and tables on this node over the last five to ten seconds.</summary>
    public HotKeysResponse Latest()
    {
        lock (_gate)
        {
            Turn();
            double seconds = Math.Max(time.GetElapsedTime((_before ?? _now).Since).TotalSeconds, 1);
            return Sum([.. new[] { _before, _now }.OfType<Counts>().Select(counts => counts.Rates(Sampled / seconds))]);
        }
    }

    /// <summary>Merges the reports of several nodes by adding up the call rates of each key and table. Keeps only the busiest.</summary>
    public static HotKeysResponse Sum(IReadOnlyList<HotKeysResponse> parts)
    {
        HotKeysResponse sum = new();
        sum.Keys.AddRange(Sum(parts.SelectMany(static part => part.Keys)).Take(MostReported));
        sum.Tables.AddRange(Sum(parts.SelectMany(static part => part.Tables)).Take(MostReported));
        return sum;
    }

    private static IEnumerable<HotKey> Sum(IEnumerable<HotKey> rates) => rates.GroupBy(static one => (one.Table, one.Key))
        .Select(static same => new HotKey
        {
            Table = same.Key.Table,
            Key = same.Key.Key,
            ReadsPerSecond = same.Sum(static one => one.ReadsPerSecond),
            WritesPerSecond = same.Sum(static one => one.WritesPerSecond),
        })
        .OrderByDescending(static one => one.ReadsPerSecond + one.WritesPerSecond);

    private static bool IsSampled() => (++_calls & (Sampled - 1)) == 0;

    private static ReadOnlyMemory<byte>? Key(Query query) => query switch
    {
        Query.Paged paged => paged.Range.Keys.Start,
        Query.Sorted sorted => sorted.Selection.Keys.Start,
        _ => Key(((Query.Transaction)query).Command),
    };

    /// <summary>Returns the first key of a command, or null if it has no keys.</summary>
    private static ReadOnlyMemory<byte>? Key(TableCommand command) => command switch
    {
        PutCommand put => put.Key,
        DeleteRangeCommand delete => delete.Range.Start,
        TxnCommand { Success: [var first, ..] } => first.Keys().Start,
        TxnCommand { Compares: [var first, ..] } => first.Keys.Start,
        _ => default(ReadOnlyMemory<byte>?),
    };

    private void Add(ByteString table, ReadOnlyMemory<byte> key, bool isWrite)
    {
        // Calls are counted before they are validated, so skip overlong table names and keys, which would only waste memory.
        if (table.Length > TableName.MaxLength || key.Length > MostKeyBytes)
            return;
        lock (_gate)
        {
            Turn();
            _now.Add(table, WireBytes.Bytes(key), isWrite);
        }
    }

    private void Turn()
    {
        if (time.GetElapsedTime(_now.Since) < Period)
            return;
        // After a long idle time, the previous period is too old to report.
        _before = time.GetElapsedTime(_now.Since) < 2 * Period ? _now : null;
        _now = new Counts(time.GetTimestamp());
    }

    /// <summary>The sampled reads and writes of one period, by key and by table.</summary>
    private sealed class Counts(long since)
    {
        private readonly Dictionary<(ByteString Table, ByteString Key), (int Reads, int Writes)> _keys = [];
        private readonly Dictionary<ByteString, (int Reads, int Writes)> _tables = [];

        public long Since => since;

        public void Add(ByteString table, ByteString key, bool isWrite)
        {
            if (_tables.Count < MostTables || _tables.ContainsKey(table))
                Add(_tables, table, isWrite);
            if (_keys.Count >= Kept && !_keys.ContainsKey((table, key)))
                Thin();
            else
                Add(_keys, (table, key), isWrite);
        }

        public HotKeysResponse Rates(double factor)
        {
            HotKeysResponse rates = new();
            rates.Keys.AddRange(_keys.Select(one => new HotKey
            {
                Table = one.Key.Table.ToStringUtf8(),
                Key = one.Key.Key,
                ReadsPerSecond = one.Value.Reads * factor,
                WritesPerSecond = one.Value.Writes * factor,
            }));
            rates.Tables.AddRange(_tables.Select(one => new HotKey
            {
                Table = one.Key.ToStringUtf8(),
                ReadsPerSecond = one.Value.Reads * factor,
                WritesPerSecond = one.Value.Writes * factor,
            }));
            return rates;
        }

        private static void Add<TKey>(Dictionary<TKey, (int Reads, int Writes)> counts, TKey key, bool isWrite)
            where TKey : notnull
        {
            ref (int Reads, int Writes) count = ref CollectionsMarshal.GetValueRefOrAddDefault(counts, key, out _);
            if (isWrite)
                count.Writes++;
            else
                count.Reads++;
        }

        /// <summary>The decrement step of Misra-Gries: subtracts one call from every key, and drops the keys that reach zero.</summary>
        private void Thin()
        {
            foreach (((ByteString, ByteString) key, (int reads, int writes)) in _keys.ToArray())
            {
                if (reads + writes == 1)
                    _keys.Remove(key);
                else
                    _keys[key] = reads >= writes ? (reads - 1, writes) : (reads, writes - 1);
            }
        }
    }
}
