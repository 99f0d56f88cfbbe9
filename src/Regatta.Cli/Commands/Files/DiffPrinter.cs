using System.Buffers;
using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Output;

namespace Regatta.Cli.Commands.Files;

/// <summary>Prints changes in batches as they are found, so that there can be any number of them. Use it once.</summary>
internal sealed class DiffPrinter(CommandInvocation run, KeyFolder folder)
{
    private const int MaxBatchChanges = 1000;
    private const int MaxBatchBytes = 4 << 20;

    private readonly long[] _countsByChangeKind = new long[Enum.GetValues<ChangeKind>().Length];
    private readonly List<KeyDiff> _batch = [];

    public bool HasChanges { get; private set; }

    public string ChangeCountsText => KeyDiffReport.FormatChangeCounts(kind => _countsByChangeKind[(int)kind]);

    /// <param name="changes">The changes, in key order.</param>
    /// <param name="keysRead">Returns how far the comparison is. Called concurrently.</param>
    public async Task PrintAsync(IAsyncEnumerable<KeyDiff> changes, Func<long> keysRead, CancellationToken token)
    {
        await using IAsyncEnumerator<KeyDiff> enumerator = changes.GetAsyncEnumerator(token);
        // A bar and the output cannot share a terminal, so there the bar shows only between batches.
        await (run.Context.OutputIsTerminal
            ? PrintAllAsync(() => WithProgressAsync(() => FillBatchAsync(enumerator)))
            : WithProgressAsync(() => PrintAllAsync(() => FillBatchAsync(enumerator))));

        Task<bool> WithProgressAsync(Func<Task<bool>> work) => ProgressDisplay.RunAsync(
            run.Context, () => string.Create(CultureInfo.InvariantCulture, $"{keysRead():N0} keys compared"), work);
    }

    private async Task<bool> PrintAllAsync(Func<Task<bool>> fill)
    {
        for (bool hasMore = true; hasMore; _batch.Clear())
        {
            hasMore = await fill();
            KeyDiffReport report = new(run, folder, _batch);
            if (run.GetFormat() == OutputFormat.Json)
                await run.Context.PrintAsync(output => WriteJson(output, report, isLast: !hasMore));
            else if (_batch.Count > 0 || !HasChanges)
                await report.PrintAsync();
            HasChanges |= _batch.Count > 0;
        }
        return HasChanges;
    }

    /// <returns>False if the changes have ended.</returns>
    private async Task<bool> FillBatchAsync(IAsyncEnumerator<KeyDiff> changes)
    {
        for (long bytes = 0; _batch.Count < MaxBatchChanges && bytes < MaxBatchBytes;)
        {
            if (!await changes.MoveNextAsync())
                return false;
            KeyDiff change = changes.Current;
            _batch.Add(change);
            _countsByChangeKind[(int)change.Kind]++;
            bytes += change.Key.Length + (change.OldValue?.Length ?? 0) + (change.NewValue?.Length ?? 0);
        }
        return true;
    }

    private void WriteJson(BufferedOutput output, KeyDiffReport report, bool isLast)
    {
        if (!HasChanges)
            output.Write("["u8);
        foreach ((int index, object[] row) in report.Rows.Index())
        {
            if (HasChanges || index > 0)
                output.Write(","u8);
            ResultPrinter.WriteJsonObject(output, KeyDiffReport.OutputColumns, row);
        }
        if (isLast)
            output.WriteLine("]");
    }
}
