using System.Runtime.InteropServices;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv;

/// <summary>
/// Estimates which keys, tables and clients have the most calls on this node. It samples every 32nd call, and counts keys and clients with
/// the Misra-Gries algorithm (1982). This finds each whose share of the samples exceeds 1 / <see cref="MaxTrackedKeys"/>. Thread-safe.
/// </summary>
internal sealed class HotKeyTracker(TimeProvider time)
{
    public const int MaxTrackedKeys = 512;

    public const int MaxReportedEntries = 100;

    // One in this many calls is sampled. Must be a power of two.
    private const int CallsPerSample = 32;

    private const int MaxTrackedKeyBytes = 1024;
    private const int MaxTrackedTables = 10_000;

    private static readonly TimeSpan SamplingPeriod = TimeSpan.FromSeconds(5);

    [ThreadStatic]
    private static int _callCount;

    // Separate, because requests and their reads alternate. One counter would always sample the same of the two.
    [ThreadStatic]
    private static int _requestCount;

    private readonly Lock _gate = new();
    private PeriodCounts _currentPeriod = new(time.GetTimestamp());
    private PeriodCounts? _previousPeriod;

    /// <summary>Call this for every write. Only a sample of the calls is counted in the statistics.</summary>
    /// <returns>Whether the call is in the sample. If so, call <see cref="RecordClient"/>.</returns>
    public bool Record(ByteString table, TableCommand command)
    {
        if (!IsSampled(ref _callCount))
            return false;
        if (command.FirstKeys() is { } keys)
            Add(table, keys.Start, isWrite: true);
        return true;
    }

    /// <summary>Call this for every read. Only a sample of the calls is counted in the statistics.</summary>
    /// <returns>Whether the call is in the sample. If so, call <see cref="RecordClient"/>.</returns>
    public bool Record(ByteString table, Query query)
    {
        if (!IsSampled(ref _callCount))
            return false;
        if (query.FirstKeys() is { } keys)
            Add(table, keys.Start, isWrite: false);
        return true;
    }

    /// <summary>Counts the client of a sampled call. Other calls need not find their client's name.</summary>
    public void RecordClient(string client, bool isWrite)
    {
        lock (_gate)
        {
            RotateIfDue();
            _currentPeriod.AddClient(client.Abbreviate(), isWrite);
        }
    }

    /// <summary>Call this for every call of any method, and for every message that a client sends on a stream.</summary>
    public void RecordRequest(Call call)
    {
        if (!IsSampled(ref _requestCount))
            return;
        string client = call.ClientName.Abbreviate();
        lock (_gate)
        {
            RotateIfDue();
            _currentPeriod.AddRequest(client);
        }
    }

    /// <summary>Returns the busiest keys, tables and clients on this node over the last five to ten seconds.</summary>
    public HotKeysResponse GetReport()
    {
        lock (_gate)
        {
            RotateIfDue();
            double seconds = Math.Max(time.GetElapsedTime((_previousPeriod ?? _currentPeriod).StartedAt).TotalSeconds, 1);
            return Merge([.. new[] { _previousPeriod, _currentPeriod }.OfType<PeriodCounts>()
                .Select(counts => counts.ToRates(CallsPerSample / seconds))]);
        }
    }

    public static HotKeysResponse Merge(IReadOnlyList<HotKeysResponse> parts)
    {
        HotKeysResponse sum = new();
        sum.Keys.AddRange(Merge(parts.SelectMany(static part => part.Keys)).Take(MaxReportedEntries));
        sum.Tables.AddRange(Merge(parts.SelectMany(static part => part.Tables)).Take(MaxReportedEntries));
        sum.Clients.AddRange(OrderByLargestShare([.. Merge(parts.SelectMany(static part => part.Clients))]).Take(MaxReportedEntries));
        return sum;
    }

    private static IEnumerable<HotKey> Merge(IEnumerable<HotKey> rates) => rates
        .GroupBy(static rate => (rate.Table, rate.Key, rate.Client))
        .Select(static group => new HotKey
        {
            Table = group.Key.Table,
            Key = group.Key.Key,
            Client = group.Key.Client,
            ReadsPerSecond = group.Sum(static rate => rate.ReadsPerSecond),
            WritesPerSecond = group.Sum(static rate => rate.WritesPerSecond),
            RequestsPerSecond = group.Sum(static rate => rate.RequestsPerSecond),
            Connections = (uint)group.Sum(static rate => rate.Connections),
            Watches = (uint)group.Sum(static rate => rate.Watches),
        })
        .OrderByDescending(static rate => rate.ReadsPerSecond + rate.WritesPerSecond);

    /// <summary>A client that holds most connections or watches comes early, even if many others make more requests.</summary>
    private static IEnumerable<HotKey> OrderByLargestShare(HotKey[] clients)
    {
        double requests = Math.Max(1, clients.Sum(static client => client.RequestsPerSecond));
        double connections = Math.Max(1, clients.Sum(static client => client.Connections));
        double watches = Math.Max(1, clients.Sum(static client => client.Watches));
        return clients.OrderByDescending(client =>
            Math.Max(client.RequestsPerSecond / requests, Math.Max(client.Connections / connections, client.Watches / watches)));
    }

    private static bool IsSampled(ref int count) => (++count & (CallsPerSample - 1)) == 0;

    private void Add(ByteString table, ReadOnlyMemory<byte> key, bool isWrite)
    {
        // Calls are counted before they are validated, so skip overlong table names and keys, which would only waste memory.
        if (table.Length > TableName.MaxLength || key.Length > MaxTrackedKeyBytes)
            return;
        lock (_gate)
        {
            RotateIfDue();
            _currentPeriod.Add(table, WireBytes.Wrap(key), isWrite);
        }
    }

    private void RotateIfDue()
    {
        if (time.GetElapsedTime(_currentPeriod.StartedAt) < SamplingPeriod)
            return;
        // After a long idle time, the previous period is too old to report.
        _previousPeriod = time.GetElapsedTime(_currentPeriod.StartedAt) < 2 * SamplingPeriod ? _currentPeriod : null;
        _currentPeriod = new PeriodCounts(time.GetTimestamp());
    }

    private sealed class PeriodCounts(long startedAt)
    {
        private readonly Dictionary<(ByteString Table, ByteString Key), (int Reads, int Writes)> _keys = [];
        private readonly Dictionary<ByteString, (int Reads, int Writes)> _tables = [];
        private readonly Dictionary<string, (int Reads, int Writes)> _clients = new(StringComparer.Ordinal);

        // Requests are not told apart by kind, so all count as reads.
        private readonly Dictionary<string, (int Reads, int Writes)> _requestsByClient = new(StringComparer.Ordinal);

        public long StartedAt => startedAt;

        public void Add(ByteString table, ByteString key, bool isWrite)
        {
            if (_tables.Count < MaxTrackedTables || _tables.ContainsKey(table))
                Add(_tables, table, isWrite);
            AddIfFrequent(_keys, (table, key), isWrite);
        }

        public void AddClient(string client, bool isWrite) => AddIfFrequent(_clients, client, isWrite);

        public void AddRequest(string client) => AddIfFrequent(_requestsByClient, client, isWrite: false);

        public HotKeysResponse ToRates(double factor)
        {
            HotKeysResponse rates = new();
            rates.Keys.AddRange(_keys.Select(entry => new HotKey
            {
                Table = entry.Key.Table.DecodeName(),
                Key = entry.Key.Key,
                ReadsPerSecond = entry.Value.Reads * factor,
                WritesPerSecond = entry.Value.Writes * factor,
            }));
            rates.Tables.AddRange(_tables.Select(entry => new HotKey
            {
                Table = entry.Key.ToStringUtf8(),
                ReadsPerSecond = entry.Value.Reads * factor,
                WritesPerSecond = entry.Value.Writes * factor,
            }));
            rates.Clients.AddRange(_clients.Select(entry => new HotKey
            {
                Client = entry.Key,
                ReadsPerSecond = entry.Value.Reads * factor,
                WritesPerSecond = entry.Value.Writes * factor,
            }));
            rates.Clients.AddRange(_requestsByClient.Select(entry => new HotKey
            {
                Client = entry.Key,
                RequestsPerSecond = entry.Value.Reads * factor,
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

        private static void AddIfFrequent<TKey>(Dictionary<TKey, (int Reads, int Writes)> counts, TKey key, bool isWrite)
            where TKey : notnull
        {
            if (counts.Count >= MaxTrackedKeys && !counts.ContainsKey(key))
                DecrementAll(counts);
            else
                Add(counts, key, isWrite);
        }

        /// <summary>The decrement step of Misra-Gries: subtracts one call from every key, and drops the keys that reach zero.</summary>
        private static void DecrementAll<TKey>(Dictionary<TKey, (int Reads, int Writes)> counts)
            where TKey : notnull
        {
            foreach ((TKey key, (int reads, int writes)) in counts.ToArray())
            {
                if (reads + writes == 1)
                    counts.Remove(key);
                else
                    counts[key] = reads >= writes ? (reads - 1, writes) : (reads, writes - 1);
            }
        }
    }
}
