using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// <c>regatta import --prune</c>: makes a table equal to the input, and writes only the differences. See docs/design/decisions/0088.
/// </summary>
internal sealed class PruneImport(FullImport import, RegattaClient client, BulkWrites writes)
{
    private readonly Invocation _run = import.Run;

    // A restored or recreated table can have the same mod revisions, so compares alone would not protect it.
    public static Task RunAsync(FullImport import, int concurrency, TimeSpan retryFor, CancellationToken token) => TableSession.RunAsync(
        import.Run, "the import", "run the command again to compare the input with the new content",
        async (session, ending) =>
        {
            using RegattaClient client = new(import.Run.Connection with { Session = session });
            await new PruneImport(import, client, new BulkWrites(import.Run.Context.Clock, retryFor)).PruneAsync(concurrency, ending);
            return true;
        },
        token);

    private async Task PruneAsync(int concurrency, CancellationToken token)
    {
        // Reports a missing table or right before the input is read.
        await RetryAsync(() => ReadBarrierAsync(token), token);
        using SortedRecords records = await import.ReadAsync(token);
        using PrunePlan plan = new(records, import.TemporaryDirectory);
        await ShowAsync("comparing", records.MaxCount, () => plan.Puts.Count + plan.Unchanged, () => CompareAsync(plan, token));
        if (!await ConfirmAsync(plan, token))
            return;

        PruneWriter writer = new(client, _run.TableBytes, writes, concurrency);
        long changes = plan.Puts.Count + plan.Deletes.Count;
        PruneFailure? failure = await ShowAsync("writing", changes, () => writer.Done, () => writer.RunAsync(plan, token));
        if (writer.Skipped > 0)
        {
            _run.Warn($"skipped {KeyCount.Of(writer.Skipped)} that another client changed after the comparison",
                "run the command again if the input should overwrite those changes");
        }
        await _run.PrintFieldsAsync(("created", writer.Created), ("updated", writer.Updated), ("deleted", writer.Deleted),
            ("unchanged", plan.Unchanged), ("skipped", writer.Skipped + plan.Leased));
        if (failure is not null)
            throw Explain(failure, token);
    }

    private Task<T> ShowAsync<T>(string phase, long total, Func<long> done, Func<Task<T>> work) => ProgressDisplay.RunAsync(
        _run.Context, total, done, () => string.Create(CultureInfo.InvariantCulture, $"{phase}: {done():N0} keys"), work);

    private Task RetryAsync(Func<Task> read, CancellationToken token) => writes.RetryAsync(read, _ => !token.IsCancellationRequested);

    private RangeRequest KeysFrom(ByteString? first) =>
        new() { Table = _run.TableBytes, Key = first ?? KeySelection.All.Key, RangeEnd = KeySelection.All.RangeEnd };

    /// <summary>
    /// Advances the session to the leader site's revision. A local read is then up to date, and the table need not cross between sites.
    /// </summary>
    private Task<RangeResponse> ReadBarrierAsync(CancellationToken token) =>
        client.Kv.RangeAsync(new(KeysFrom(null)) { Limit = 1, KeysOnly = true, Consistency = Consistency.Global }, token);

    private async Task<PrunePlan> CompareAsync(PrunePlan plan, CancellationToken token)
    {
        await RetryAsync(() => ReadBarrierAsync(token), token);
        for (bool isComplete = false; !isComplete;)
            await RetryAsync(async () => isComplete = await ScanAsync(plan, token), token);
        plan.Complete(token);
        return plan;
    }

    /// <summary>Compares the rest of the table. A resumed scan can read a later revision, because each key has its own compare.</summary>
    /// <returns>False if the stream broke after it had made progress.</returns>
    private async Task<bool> ScanAsync(PrunePlan plan, CancellationToken token)
    {
        ByteString? compared = plan.LastKey;
        try
        {
            await foreach (RangeResponse page in client.Kv.IterateAsync(KeysFrom(compared), token))
            {
                foreach (KeyValue stored in page.Kvs.SkipWhile(pair => pair.Key == compared))
                    plan.Compare(stored, token);
            }
            return true;
        }
        catch (RegattaException) when (plan.LastKey != compared)
        {
            return false;
        }
    }

    private async Task<bool> ConfirmAsync(PrunePlan plan, CancellationToken token)
    {
        import.ThrowIfTooManyDeletes(plan.Deletes.Count, existing: plan.Deletes.Count + plan.Updates + plan.Unchanged);
        await ThrowIfTooLargeAsync(plan.MaxKey.Line, plan.MaxKey.Bytes, valueBytes: 0, token);
        await ThrowIfTooLargeAsync(plan.MaxValue.Line, keyBytes: 1, plan.MaxValue.Bytes, token);
        bool hasChanges = plan.Puts.Count + plan.Deletes.Count > 0;
        string counts = $"{plan.Creates} to create, {plan.Updates} to update, {plan.Deletes.Count} to delete, {plan.Unchanged} unchanged";
        List<string> lines = [$"table {_run.Table}: {(hasChanges ? counts : "no changes")}"];
        if (plan.Leased > 0)
            lines.Add($"ignoring {KeyCount.Of(plan.Leased)} with a lease");
        if (hasChanges)
            lines.Add("the import is not atomic: readers see old and new values until it ends, and keys are deleted last");
        if (hasChanges || import.Confirmation.IsDryRun(_run))
            return await import.Confirmation.ConfirmAsync(_run, lines, "yes", token);
        Confirmation.Show(_run, lines);
        return true;
    }

    /// <summary>Only the nodes know their size limits, so this tests them with a read-only transaction.</summary>
    /// <param name="line">The line of a record with these sizes, or 0 if there is none.</param>
    private async Task ThrowIfTooLargeAsync(long line, int keyBytes, int valueBytes, CancellationToken token)
    {
        if (line == 0)
            return;
        Compare sized = new() { Key = ByteString.CopyFrom(new byte[keyBytes]), Value = ByteString.CopyFrom(new byte[valueBytes]) };
        TxnRequest probe = new() { Table = _run.TableBytes, Consistency = Consistency.Global, Compare = { sized } };
        try
        {
            await RetryAsync(() => client.Kv.TxnAsync(probe, token), token);
        }
        catch (RegattaException e) when (e.Reason is ErrorReasons.TooLarge or ErrorReasons.RequestTooLarge)
        {
            string part = valueBytes > 0 ? "value" : "key";
            string limit = e.Reason == ErrorReasons.TooLarge ? $"limits.max-{part}-bytes" : "limits.max-request-bytes";
            throw new CommandException(
                ExitCode.Failed,
                $"{import.Source}, line {line}: the {part} has {Math.Max(keyBytes, valueBytes)} bytes, which exceeds {limit}",
                "nothing was changed; fix the line, or raise the limit on the nodes of all sites");
        }
    }

    private CommandException Explain(PruneFailure failure, CancellationToken token)
    {
        // An interruption also ends retries, and their last error is not the cause.
        if (token.IsCancellationRequested)
            failure = new PruneFailure(new OperationCanceledException(token), Key: null, Line: 0);
        (int code, string message, _) = ErrorReport.Describe(failure.Error, token);
        string subject = failure switch
        {
            { Line: > 0 } => $"{import.Source}, line {failure.Line}: ",
            { Key: { } key } => $"cannot delete key {EscapedText.Shortened(key.Span, 80)}: ",
            _ => "",
        };
        string next = failure.Error is RegattaException { Reason: ErrorReasons.RequestTooLarge }
            ? "a guarded write repeats its key, so raise limits.max-request-bytes, or change this key with `regatta kv`"
            : "it is safe to run the command again";
        // ExitCode.Applied would tell a script that the whole import took effect.
        return new CommandException(
            code == ExitCode.Applied ? ExitCode.OutcomeUnknown : code,
            subject + message,
            $"the table may have only some of the changes; {next}");
    }
}
