using Grpc.Core;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Sweep;

/// <summary>
/// Measures the rows at all stores in turn, see <see cref="SweepOptions.Usage"/>. The table goes to standard output, and each single turn
/// to standard error.
/// </summary>
internal sealed class SweepBenchmark(SweepOptions options, IReadOnlyList<SweepStore> stores)
{
    private readonly SweepReport _report = new([.. stores.Select(static store => store.Name)]);

    /// <returns>0: done; 1: a row failed; 2: wrong options, or a store could not be started and filled.</returns>
    public static async Task<int> RunAsync(string[] arguments)
    {
        try
        {
            SweepOptions options = SweepOptions.Parse(arguments);
            List<SweepStore> stores = [SweepStore.OfRegatta("Regatta", options.Regatta)];
            if (options.Etcd is { } etcd)
                stores.Add(await SweepStore.OfEtcdAsync(etcd));
            if (options.Baseline is { } baseline)
                stores.Add(SweepStore.OfRegatta("baseline", baseline));
            return await new SweepBenchmark(options, stores).RunAsync() ? 0 : 1;
        }
        catch (Exception e) when (e is FormatException || IsFailureOfStore(e))
        {
            string rows = string.Concat(SweepRows.All.Select(static row => $"\n  {row.Name}"));
            string help = e is FormatException ? $"\n\n{SweepOptions.Usage}\n\nRows:{rows}" : "";
            await Console.Error.WriteLineAsync($"sweep: {e.Message}{help}");
            return 2;
        }
    }

    private static bool IsFailureOfStore(Exception e) => e is IOException or RpcException or HttpRequestException or TimeoutException;

    private async Task<bool> RunAsync()
    {
        Console.WriteLine($"Medians of {options.Rounds} turns of {options.Duration.TotalSeconds} s, {Environment.ProcessorCount} cores\n");
        _report.PrintHeader();
        foreach (IGrouping<SweepSetup, SweepRow> rows in options.Rows.GroupBy(static row => row.Setup))
            await MeasureAtNewSitesAsync(rows.Key, rows);
        _report.PrintSummary();
        return !_report.HasFailedRow;
    }

    private async Task MeasureAtNewSitesAsync(SweepSetup setup, IEnumerable<SweepRow> rows)
    {
        using SiteCertificates? tls = setup.HasTls ? await SiteCertificates.CreateAsync(options.Regatta) : null;
        List<Site> sites = [];
        try
        {
            foreach (SweepStore store in stores)
            {
                sites.Add(store.Start(setup.Spec with { Tls = tls }));
                await setup.FillAsync(sites[^1]);
            }

            List<Site> called = [.. sites];
            for (int store = 0; store < called.Count && setup.HasFollowerSite; store++)
            {
                if (called[store] is not RegattaSite leaderSite)
                    continue;
                RegattaSite follower = new(leaderSite.Program, setup.Spec with { Upstream = leaderSite });
                sites.Add(called[store] = follower);
                await follower.CatchUpAsync(leaderSite);
            }

            foreach (SweepRow row in rows)
                await MeasureAsync(row, called);
        }
        finally
        {
            foreach (Site site in sites)
                await site.DisposeAsync();
        }
    }

    private async Task MeasureAsync(SweepRow row, List<Site> sites)
    {
        List<RowRun> runs = [];
        int store = 0;
        try
        {
            for (store = 0; store < sites.Count; store++)
            {
                runs.Add(new(row, await SweepClient.ConnectToLeaderAsync(sites[store], row.Connections)));
                await runs[store].PrepareAsync(options.Warmup);
            }

            for (int round = 0; round < options.Rounds; round++)
            {
                for (store = 0; store < sites.Count; store++)
                {
                    Turn turn = await runs[store].TakeTurnAsync(options.Duration);
                    await Console.Error.WriteLineAsync(
                        $"{row.Name}: {turn.Cost:N2} {row.Meter.Unit}, {turn.CallsPerSecond:N1} calls a second, p99 {turn.P99:N2} ms, "
                            + stores[store].Name);
                }
            }

            _report.Add(row, [.. runs.Select(static run => run.Median)]);
        }
        catch (Exception e) when (IsFailureOfStore(e))
        {
            _report.AddFailure(row, stores[store].Name);
            await Console.Error.WriteLineAsync($"{row.Name}: {stores[store].Name} failed: {e.Message}\n{sites[store].LogTail}");
        }
        finally
        {
            runs.ForEach(static run => run.Dispose());
        }
    }
}
