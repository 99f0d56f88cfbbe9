using System.Globalization;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// <c>regatta import --prune</c>: makes a table, or its keys under a prefix, equal to the input. Writes only the differences. See
/// docs/design/interfaces.md#import.
/// </summary>
internal sealed class ImportWithPrune(WholeTableImport import, RegattaClient client, BulkWritePolicy policy)
{
    private readonly CommandInvocation _invocation = import.Invocation;

    // A restored or recreated table can have the same mod revisions, so compares alone would not protect it.
    public static Task RunAsync(WholeTableImport import, int concurrency, TimeSpan retryTimeout, CancellationToken token) =>
        TableIncarnationPin.RunAsync(
            import.Invocation, "the import", "run the command again to compare the input with the new content",
            async (session, sessionAborted) =>
            {
                using RegattaClient client = new(import.Invocation.ConnectionOptions with { Session = session });
                await new ImportWithPrune(import, client, new BulkWritePolicy(import.Invocation.Context.Clock, retryTimeout))
                    .PlanAndWriteDiffAsync(concurrency, sessionAborted);
                return true;
            },
            token);

    private async Task PlanAndWriteDiffAsync(int concurrency, CancellationToken token)
    {
        // Reports a missing table or right before the input is read.
        await RetryAsync(() => ReadBarrierAsync(token), token);
        using SortedImportRecords records = await import.ReadAndSortInputAsync(token);
        using ImportDiffPlan plan = new(records, _invocation.Context.TemporaryDirectory);
        await WithProgressAsync("comparing", records.KeyCountUpperBound, () => plan.Puts.Count + plan.UnchangedCount, () =>
            DiffTableWithInputAsync(plan, token));
        if (!await ConfirmAsync(plan, token))
        {
            await _invocation.CheckAsync(dryRunClient => CheckWritesAsync(dryRunClient, plan, concurrency, token));
            return;
        }

        long changeCount = plan.Puts.Count + plan.Deletes.Count;
        if (changeCount > 0)
            await ThrowIfAnyKeyIsDeniedAsync(plan, concurrency, token);
        ImportDiffWriter writer = new(client, _invocation.TableNameUtf8, policy, concurrency);
        ImportDiffFailure? failure =
            await WithProgressAsync("writing", changeCount, () => writer.ProcessedCount, () => writer.RunAsync(plan, token));
        if (writer.ConflictCount > 0)
        {
            _invocation.Warn($"skipped {AffectedKeyCount.Format(writer.ConflictCount)} that another client changed after the comparison",
                "run the command again if the input should overwrite those changes");
        }
        await _invocation.PrintFieldsAsync(
            ("created", writer.CreatedCount), ("updated", writer.UpdatedCount), ("deleted", writer.DeletedCount),
            ("unchanged", plan.UnchangedCount), ("skipped", writer.ConflictCount + plan.SkippedLeasedKeyCount));
        if (failure is not null)
            throw TranslateError(failure, mayHaveWritten: true, token);
    }

    private async Task CheckWritesAsync(RegattaClient dryRunClient, ImportDiffPlan plan, int concurrency, CancellationToken token)
    {
        ImportDiffWriter writer = new(dryRunClient, _invocation.TableNameUtf8, policy, concurrency) { IsDryRun = true };
        ImportDiffFailure? failure = await WithProgressAsync(
            "checking", plan.Puts.Count + plan.Deletes.Count, () => writer.ProcessedCount, () => writer.RunAsync(plan, token));
        if (failure?.Error is RegattaException { Status: StatusCode.Unimplemented })
            throw failure.Error;
        if (failure is not null)
            throw TranslateError(failure, mayHaveWritten: false, token);
    }

    /// <summary>A node sees one batch at a time, so it would refuse a key only after the keys before it were written.</summary>
    private async Task ThrowIfAnyKeyIsDeniedAsync(ImportDiffPlan plan, int concurrency, CancellationToken token)
    {
        using RegattaClient dryRunClient = new(LongRunningCall.WithStepTimeout(_invocation) with { IsDryRun = true });
        if (await MayWriteAllKeysAsync(dryRunClient, token))
            return;
        ImportDiffWriter writer = new(dryRunClient, _invocation.TableNameUtf8, policy, concurrency) { IsDryRun = true };
        ImportDiffFailure? failure = await WithProgressAsync(
            "checking rights", plan.Puts.Count + plan.Deletes.Count, () => writer.ProcessedCount,
            () => writer.CheckRightsAsync(plan, token));
        // Go Regatta has no dry runs.
        if (failure is null or { Error: RegattaException { Status: StatusCode.Unimplemented } })
            return;
        throw TranslateError(failure, mayHaveWritten: false, token);
    }

    /// <summary>One call that spares most imports the check of each key. Its range delete is in a branch that does not run.</summary>
    private async Task<bool> MayWriteAllKeysAsync(RegattaClient dryRunClient, CancellationToken token)
    {
        KeySelection keys = import.Folder.KeyRange;
        RequestOp deleteAll = new() { RequestDeleteRange = new() { Key = keys.Key, RangeEnd = keys.RangeEnd } };
        try
        {
            await dryRunClient.Kv.TxnAsync(new TxnRequest { Table = _invocation.TableNameUtf8, Failure = { deleteAll } }, token);
            return true;
        }
        catch (RegattaException e)
        {
            // A node checks the rights first. A later check can refuse so large a delete.
            return e.Kind == FailureKind.Refused && e.Status != StatusCode.PermissionDenied;
        }
    }

    /// <summary>A node sees one batch at a time, so it would refuse only when the table is half imported and full.</summary>
    private async Task ThrowIfOverQuotaAsync(ImportDiffPlan plan, CancellationToken token)
    {
        if (plan.PeakGrowthBytes <= 0)
            return;
        SizeQuota? quota = await FindQuotaAsync(token);
        if (quota is null)
            return;
        // The plan has not seen the keys outside a prefix. UsedBytes includes them, but is 0 if the node has not measured the table.
        long storedBytes = import.Folder.Prefix.IsEmpty ? plan.StoredBytes : Math.Max(plan.StoredBytes, quota.UsedBytes);
        long bytes = storedBytes + plan.PeakGrowthBytes;
        if (bytes > quota.MaxBytes)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"the import does not fit into the quota of table '{_invocation.Table}' ({quota.MaxBytes} bytes): "
                    + $"it needs {bytes} bytes, because keys are written in order, and deleted last",
                (import.Folder.Prefix.IsEmpty ? "use --replace, or " : "")
                    + $"raise the quota with `regatta limit set table-size {_invocation.Table} SIZE`");
        }
    }

    private async Task<SizeQuota?> FindQuotaAsync(CancellationToken token)
    {
        try
        {
            IEnumerable<SizeQuota> quotas = [];
            await RetryAsync(async () => quotas = (await client.Quotas.ListAsync(token)).Sizes, token);
            return quotas.FirstOrDefault(quota => quota.Table == _invocation.Table);
        }
        catch (RegattaException e) when (e.Kind == FailureKind.Refused)
        {
            if (import.Confirmation.IsDryRun(_invocation))
                _invocation.Warn($"the table's size quota was not checked: {e.Message}");
            return null;
        }
    }

    private Task<T> WithProgressAsync<T>(string phase, long total, Func<long> getCompleted, Func<Task<T>> work) => ProgressDisplay.RunAsync(
        _invocation.Context, total, getCompleted, () => string.Create(CultureInfo.InvariantCulture, $"{phase}: {getCompleted():N0} keys"),
        work);

    private Task RetryAsync(Func<Task> read, CancellationToken token) => policy.RetryAsync(read, _ => !token.IsCancellationRequested);

    private RangeRequest CreateRangeRequest(ByteString? startKey)
    {
        KeySelection keys = import.Folder.KeyRange;
        return new() { Table = _invocation.TableNameUtf8, Key = startKey ?? keys.Key, RangeEnd = keys.RangeEnd };
    }

    /// <summary>
    /// Advances the session to the leader site's revision. A local read is then up to date, and the table need not cross between sites.
    /// </summary>
    private Task<RangeResponse> ReadBarrierAsync(CancellationToken token) =>
        client.Kv.RangeAsync(new(CreateRangeRequest(null)) { Limit = 1, KeysOnly = true, Consistency = Consistency.Global }, token);

    private async Task<ImportDiffPlan> DiffTableWithInputAsync(ImportDiffPlan plan, CancellationToken token)
    {
        await RetryAsync(() => ReadBarrierAsync(token), token);
        for (bool isComplete = false; !isComplete;)
            await RetryAsync(async () => isComplete = await DiffRemainingKeysAsync(plan, token), token);
        plan.AddRemainingInput(token);
        return plan;
    }

    /// <summary>Compares the rest of the table. A resumed scan can read a later revision, because each key has its own compare.</summary>
    /// <returns>False if the stream broke after it had made progress.</returns>
    private async Task<bool> DiffRemainingKeysAsync(ImportDiffPlan plan, CancellationToken token)
    {
        ByteString? lastKey = plan.LastComparedKey;
        try
        {
            await foreach (RangeResponse page in client.Kv.IterateAsync(CreateRangeRequest(lastKey), token))
            {
                foreach (KeyValue stored in page.Kvs.SkipWhile(pair => pair.Key == lastKey))
                    plan.CompareWithInput(stored, token);
            }
            return true;
        }
        catch (RegattaException) when (plan.LastComparedKey != lastKey)
        {
            return false;
        }
    }

    private async Task<bool> ConfirmAsync(ImportDiffPlan plan, CancellationToken token)
    {
        import.ThrowIfTooManyDeletes(plan.Deletes.Count, keyCount: plan.Deletes.Count + plan.UpdateCount + plan.UnchangedCount);
        await ThrowIfTooLargeAsync(plan.LongestKey.Line, plan.LongestKey.Bytes, valueBytes: 0, token);
        await ThrowIfTooLargeAsync(plan.LongestValue.Line, keyBytes: 1, plan.LongestValue.Bytes, token);
        await ThrowIfOverQuotaAsync(plan, token);
        bool hasChanges = plan.Puts.Count + plan.Deletes.Count > 0;
        string counts =
            $"{plan.CreateCount} to create, {plan.UpdateCount} to update, {plan.Deletes.Count} to delete, {plan.UnchangedCount} unchanged";
        List<string> lines = [$"{import.Folder}: {(hasChanges ? counts : "no changes")}"];
        if (plan.SkippedLeasedKeyCount > 0)
            lines.Add($"ignoring {AffectedKeyCount.Format(plan.SkippedLeasedKeyCount)} with a lease");
        if (hasChanges)
            lines.Add("the import is not atomic: readers see old and new values until it ends, and keys are deleted last");
        if (hasChanges || import.Confirmation.IsDryRun(_invocation))
            return await import.Confirmation.ConfirmAsync(_invocation, lines, "yes", token);
        ConfirmationPrompt.PrintPlan(_invocation, lines);
        return true;
    }

    /// <summary>Only the nodes know their size limits, so this tests them with a read-only transaction.</summary>
    /// <param name="line">The line of a record with these sizes, or 0 if there is none.</param>
    private async Task ThrowIfTooLargeAsync(long line, int keyBytes, int valueBytes, CancellationToken token)
    {
        if (line == 0)
            return;
        // The caller's rights may cover only the prefix.
        ByteString key = import.Folder.FullKey(ByteString.CopyFrom(new byte[Math.Max(0, keyBytes - import.Folder.Prefix.Length)]));
        Compare compare = new() { Key = key, Value = ByteString.CopyFrom(new byte[valueBytes]) };
        TxnRequest probe = new() { Table = _invocation.TableNameUtf8, Consistency = Consistency.Global, Compare = { compare } };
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
                $"{import.Input.Locate(line)}: the {part} has {Math.Max(keyBytes, valueBytes)} bytes, which exceeds {limit}",
                "nothing was changed; fix the line, or raise the limit on the nodes of all sites");
        }
    }

    private CommandException TranslateError(ImportDiffFailure failure, bool mayHaveWritten, CancellationToken token)
    {
        // An interruption also ends retries, and their last error is not the cause.
        if (token.IsCancellationRequested)
            failure = new ImportDiffFailure(new OperationCanceledException(token), Key: null, InputLine: 0);
        (int code, string message, _) = CliErrorPrinter.Describe(failure.Error, token);
        string subject = failure switch
        {
            { InputLine: > 0 } => $"{import.Input.Locate(failure.InputLine)}: ",
            { Key: { } key } => $"cannot delete key {ByteEscaping.EscapeAndTruncate(key.Span, 80)}: ",
            _ => "",
        };
        string hint = failure.Error is RegattaException { Reason: ErrorReasons.RequestTooLarge }
            ? "a guarded write repeats its key, so raise limits.max-request-bytes, or change this key with `regatta kv`"
            : "it is safe to run the command again";
        // ExitCode.Applied would tell a script that the whole import took effect.
        return new CommandException(
            code == ExitCode.Applied ? ExitCode.OutcomeUnknown : code,
            subject + message,
            mayHaveWritten ? $"the table may have only some of the changes; {hint}" : "nothing was changed");
    }
}
