using System.Buffers;
using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Output;

namespace Regatta.Cli.Commands.Files;

/// <summary>Prints changes in batches as they are found, so that there can be any number of them. Use it once.</summary>
internal sealed class DiffPrinter(Invocation run, KeyFolder folder)
{
    private const int BatchChanges = 1000;
    private const int BatchBytes = 4 << 20;

    private readonly long[] _counts = new long[Enum.GetValues<ChangeKind>().Length];
    private readonly List<Change> _batch = [];

    public bool HasChanges { get; private set; }

    public string Summary => ChangeReport.Summarize(kind => _counts[(int)kind]);

    /// <param name="changes">The changes, in key order.</param>
    /// <param name="keysRead">Returns how far the comparison is. Called concurrently.</param>
    /// <param name="token">Interrupts the comparison.</param>
    public async Task PrintAsync(IAsyncEnumerable<Change> changes, Func<long> keysRead, CancellationToken token)
    {
        await using IAsyncEnumerator<Change> next = changes.GetAsyncEnumerator(token);
        // A bar and the output cannot share a terminal, so there the bar shows only between batches.
        await (run.Context.OutputIsTerminal
            ? PrintAllAsync(() => ShowAsync(() => FillAsync(next)))
            : ShowAsync(() => PrintAllAsync(() => FillAsync(next))));

        Task<bool> ShowAsync(Func<Task<bool>> work) => ProgressDisplay.RunAsync(
            run.Context, () => string.Create(CultureInfo.InvariantCulture, $"{keysRead():N0} keys compared"), work);
    }

    private async Task<bool> PrintAllAsync(Func<Task<bool>> fill)
    {
        for (bool hasMore = true; hasMore; _batch.Clear())
        {
            hasMore = await fill();
            ChangeReport report = new(run, folder, _batch);
            if (run.Format() == OutputFormat.Json)
                await run.Context.PrintAsync(output => WriteJson(output, report, isLast: !hasMore));
            else if (_batch.Count > 0 || !HasChanges)
                await report.PrintAsync();
            HasChanges |= _batch.Count > 0;
        }
        return HasChanges;
    }

    /// <returns>False if the changes have ended.</returns>
    private async Task<bool> FillAsync(IAsyncEnumerator<Change> changes)
    {
        for (long bytes = 0; _batch.Count < BatchChanges && bytes < BatchBytes;)
        {
            if (!await changes.MoveNextAsync())
                return false;
            Change change = changes.Current;
            _batch.Add(change);
            _counts[(int)change.Kind]++;
            bytes += change.Key.Length + (change.Old?.Length ?? 0) + (change.New?.Length ?? 0);
        }
        return true;
    }

    private void WriteJson(OutputSink output, ChangeReport report, bool isLast)
    {
        if (!HasChanges)
            output.Write("["u8);
        foreach ((int index, object[] row) in report.Rows.Index())
        {
            if (HasChanges || index > 0)
                output.Write(","u8);
            Records.WriteJsonObject(output, ChangeReport.Columns, row);
        }
        if (isLast)
            output.WriteLine("]");
    }
}
