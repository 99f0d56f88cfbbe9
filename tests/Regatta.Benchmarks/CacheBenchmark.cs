using System.Diagnostics;
using System.Globalization;
using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Benchmarks.Sites;
using Regatta.Client;
using Regatta.Client.Caching;

namespace Regatta.Benchmarks;

/// <summary>Measures the .NET client's cache, see <see cref="Usage"/>.</summary>
internal sealed partial class CacheBenchmark(RegattaClient client)
{
    public const string Usage =
        """
        usage: tests/bench/cache KEYS [--regatta PATH]
        Caches 1,000 JSON values, and then KEYS (at least 10,000), from one node. Compares reads of random keys from the cache with gets
        over loopback, and times how long the cache takes to apply a change of one key. The exit code is 1 if a gate is missed.
        """;

    private const string Table = "default";
    private const int SmallKeyCount = 1000;
    private const int KeysPerTransaction = 10_000;
    private const int Rounds = 9;
    private const int ReadsPerRound = 1_000_000;
    private const int GetsPerRound = 3000;
    private const int ChangeCount = 4000;

    private readonly IKeyValueTable _table = client.Table(Table);
    private readonly Random _random = new(109);

    /// <returns>0: all gates are met; 1: not; 2: wrong arguments.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        if (arguments is not [var text, "--regatta", var program] || !File.Exists(program)
            || !int.TryParse(text, CultureInfo.InvariantCulture, out int keys) || keys < KeysPerTransaction)
        {
            await Console.Error.WriteLineAsync(Usage);
            return 2;
        }

        await using RegattaSite site = new(Path.GetFullPath(program), new SiteSpec(Nodes: 1));
        await site.PrepareLeaderLoadAsync();
        using RegattaClient client = new(ClientOptions.Of($"{site.Endpoints[0]}") with { Timeout = TimeSpan.FromMinutes(1) });
        CacheBenchmark run = new(client);
        await run.FillAsync("small/", SmallKeyCount);
        await run.FillAsync("large/", keys);
        bool areReadsFast = await run.MeasureReadsAsync("large/", keys);
        return await run.MeasureChangesAsync(keys) && areReadsFast ? 0 : 1;
    }

    private static string Key(string prefix, int number) => string.Create(CultureInfo.InvariantCulture, $"{prefix}{number:D9}");

    private static double Median(List<double> samples) => samples.Order().ElementAt(samples.Count / 2);

    private static bool Report(string text, bool meetsGate)
    {
        Console.WriteLine(meetsGate ? text : $"{text}, MISSED");
        return meetsGate;
    }

    /// <returns>The nanoseconds of one read, and the bytes that all of them allocated.</returns>
    private static (double Nanoseconds, long Bytes) TimeReads(TableCache<Price> cache, string[] keys)
    {
        long bytesBefore = GC.GetAllocatedBytesForCurrentThread();
        long startedAt = Stopwatch.GetTimestamp();
        foreach (string key in keys)
        {
            if (cache.Snapshot[key].Cents <= 0)
                throw new InvalidDataException($"the cache has a wrong value for {key}");
        }

        TimeSpan elapsed = Stopwatch.GetElapsedTime(startedAt);
        return (elapsed.TotalNanoseconds / keys.Length, GC.GetAllocatedBytesForCurrentThread() - bytesBefore);
    }

    private async Task FillAsync(string prefix, int keys)
    {
        foreach (int[] numbers in Enumerable.Range(0, keys).Chunk(KeysPerTransaction))
        {
            TableTransaction transaction = new();
            foreach (int number in numbers)
                transaction.PutJson(Key(prefix, number), new Price(number + 1, "EUR"), PriceJson.Default.Price);
            await _table.TryCommitAsync(transaction);
        }
    }

    private async Task<bool> MeasureReadsAsync(string prefix, int keyCount)
    {
        long heapBefore = GC.GetTotalMemory(forceFullCollection: true);
        long startedAt = Stopwatch.GetTimestamp();
        await using TableCache<Price> cache = await client.CacheJsonAsync(Table, prefix, PriceJson.Default.Price);
        TimeSpan startTime = Stopwatch.GetElapsedTime(startedAt);
        long heapBytes = GC.GetTotalMemory(forceFullCollection: true) - heapBefore;
        Console.WriteLine($"start with {cache.Snapshot.Count} keys: {startTime.TotalSeconds:F1} s, {heapBytes / keyCount} bytes a key");

        // Each read has its own string, as it would if the key came from a request.
        string[] keys = [.. Enumerable.Range(0, ReadsPerRound).Select(_ => Key(prefix, _random.Next(keyCount)))];
        TimeReads(cache, keys);
        await TimeGetsAsync(keys);
        List<double> reads = [];
        List<double> gets = [];
        long allocatedBytes = 0;
        for (int round = 0; round < Rounds; round++)
        {
            (double nanoseconds, long bytes) = TimeReads(cache, keys);
            reads.Add(nanoseconds);
            allocatedBytes += bytes;
            gets.Add(await TimeGetsAsync(keys));
        }

        double ratio = Median([.. gets.Zip(reads, static (get, read) => get / read)]);
        Console.WriteLine($"read of a random key: median {Median(reads):F0} ns, {reads.Min():F0} to {reads.Max():F0}");
        Console.WriteLine($"get over loopback: median {Median(gets) / 1000:F0} µs, {gets.Min() / 1000:F0} to {gets.Max() / 1000:F0}");
        bool isFast = Report($"get / read (gate 100): {ratio:F0}", ratio >= 100);
        return Report($"bytes allocated by {Rounds * ReadsPerRound} reads (gate 0): {allocatedBytes}", allocatedBytes == 0) && isFast;
    }

    /// <returns>The median nanoseconds of one get.</returns>
    private async Task<double> TimeGetsAsync(string[] keys)
    {
        List<double> times = [];
        foreach (string key in keys.Take(GetsPerRound))
        {
            long startedAt = Stopwatch.GetTimestamp();
            await _table.GetAsync(key);
            times.Add(Stopwatch.GetElapsedTime(startedAt).TotalNanoseconds);
        }

        return Median(times);
    }

    /// <summary>The gate is on the bytes, which count the copied nodes of the tree. The time also depends on cache misses.</summary>
    private async Task<bool> MeasureChangesAsync(int keys)
    {
        // The first run only compiles the code.
        await TimeChangesAsync("small/", SmallKeyCount);
        (double smallTime, double smallBytes) = await TimeChangesAsync("small/", SmallKeyCount);
        (double largeTime, double largeBytes) = await TimeChangesAsync("large/", keys);
        Console.WriteLine($"change of one key among {SmallKeyCount}: median {smallTime:F1} µs, {smallBytes} bytes");
        Console.WriteLine($"change of one key among {keys}: median {largeTime:F1} µs, {largeBytes} bytes");
        double gate = Math.Log(keys) / Math.Log(SmallKeyCount);
        double ratio = largeBytes / smallBytes;
        return Report($"ratio of the bytes (gate {gate:F2}, that of the logarithms): {ratio:F2}", ratio <= gate);
    }

    /// <summary>
    /// Measures from when the cache begins to parse a value until it validates the new snapshot. Both happen on one thread, and all work
    /// on the tree lies between.
    /// </summary>
    private async Task<(double Microseconds, double Bytes)> TimeChangesAsync(string prefix, int keys)
    {
        List<double> times = new(ChangeCount + 1);
        List<double> bytes = new(ChangeCount + 1);
        long startedAt = 0;
        long bytesBefore = 0;
        CacheOptions<Price> options = new() { ValidateSnapshot = Stop };
        await using TableCache<Price> cache = await client.CacheAsync(Table, prefix, Start, options);
        times.Clear();
        bytes.Clear();
        for (int i = 0; i < ChangeCount; i++)
        {
            long revision = await _table.PutJsonAsync(Key(prefix, _random.Next(keys)), new Price(i + 1, "EUR"), PriceJson.Default.Price);
            await cache.WaitForRevisionAsync(revision);
        }

        return (Median(times), Median(bytes));

        Price Start(TableEntry entry)
        {
            bytesBefore = GC.GetAllocatedBytesForCurrentThread();
            startedAt = Stopwatch.GetTimestamp();
            return entry.Json(PriceJson.Default.Price);
        }

        ValueTask<string?> Stop(CacheSnapshot<Price> snapshot)
        {
            times.Add(Stopwatch.GetElapsedTime(startedAt).TotalMicroseconds);
            bytes.Add(GC.GetAllocatedBytesForCurrentThread() - bytesBefore);
            return ValueTask.FromResult<string?>(null);
        }
    }

    private sealed record Price(int Cents, string Currency);

    [JsonSourceGenerationOptions(JsonSerializerDefaults.Web)]
    [JsonSerializable(typeof(Price))]
    private sealed partial class PriceJson : JsonSerializerContext;
}
