using System.Globalization;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Bulk;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta import --replace</c>: sends the sorted input to a node, which builds a new table from it.</summary>
/// <param name="target">The table's state and limits from before the input was read.</param>
internal sealed class ImportWithReplace(WholeTableImport import, ReplaceResponse target)
{
    private const string ConfirmationWord = "replace";

    private readonly CommandInvocation _invocation = import.Invocation;
    private long _sentRecordCount;

    public static async Task RunAsync(WholeTableImport import, CancellationToken token) =>
        await new ImportWithReplace(import, await DryRunAsync(import.Invocation, token)).ReplaceAsync(token);

    /// <summary>Gets every refusal that does not depend on the records, because sorting them can take minutes.</summary>
    private static async Task<ReplaceResponse> DryRunAsync(CommandInvocation run, CancellationToken token)
    {
        ReplaceTable table = new() { Name = run.Table, DryRun = true, MaxDeletePercent = 100 };
        try
        {
            return await run.Client.Backups.ReplaceAsync(table, AsyncEnumerable.Empty<ReplaceRecord>(), token);
        }
        catch (RegattaException e) when (e.Status == StatusCode.Unimplemented)
        {
            throw new CommandException(
                ExitCode.Failed, "this endpoint does not support import --replace; nothing was changed",
                "use the API port of a node that does not run Go Regatta, or use --prune");
        }
    }

    private async Task ReplaceAsync(CancellationToken token)
    {
        ConfirmationPrompt confirmation = import.Confirmation;
        bool isDryRun = confirmation.IsDryRun(_invocation);
        // Ask first, so that nobody has to wait for the question.
        if (!isDryRun)
            await confirmation.ConfirmAsync(
                _invocation, DescribePlan($"the records of {import.Input.Name}", deleteCount: null), ConfirmationWord, token);
        // The input decides the new content, so a write would be lost from here on.
        string[] replaced = isDryRun || target.Incarnation == 0 ? [] : [_invocation.Table];
        await using KeptFreeze freeze = await KeptFreeze.BeginAsync(_invocation, replaced, token);
        using SortedImportRecords records = await freeze.ReadInputAsync(
            () => import.ReadAndSortInputAsync(token), () => import.Input.HasEnded ? null : import.Input.BytesRead);
        ReplaceResponse reply = await SendAsync(records, isDryRun, freeze.Id, token);
        long? deleteCount = reply.HasDeleted ? reply.Deleted : null;
        if (isDryRun)
            await confirmation.ConfirmAsync(
                _invocation, DescribePlan(AffectedKeyCount.Format(reply.Records), deleteCount), ConfirmationWord, token);
        else
            await _invocation.PrintFieldsAsync(("written", reply.Records), ("deleted", deleteCount), ("revision", reply.Revision));
    }

    private string[] DescribePlan(string content, long? deleteCount)
    {
        if (target.Incarnation == 0)
            return [$"create table {_invocation.Table} with {content}"];
        return [
            $"replace the whole content of table {_invocation.Table} by {content}, at every site",
            deleteCount is { } count
                ? $"{AffectedKeyCount.Format(count)} will be deleted"
                : $"up to {import.MaxDeletePercent} % of its keys may be deleted",
            "the table refuses writes during the import; its history, watches and leases end",
            "locks then wait until the old leases could have ended",
            $"to be able to undo this, first run `regatta backup create before-import{_invocation.SuggestedFlags.CurrentFlagsText}`",
        ];
    }

    private async Task<ReplaceResponse> SendAsync(SortedImportRecords records, bool isDryRun, long freezeId, CancellationToken token)
    {
        ReplaceTable table = new()
        {
            Name = _invocation.Table,
            Incarnation = target.Incarnation,
            MaxDeletePercent = (uint)import.MaxDeletePercent,
            DryRun = isDryRun,
            Freeze = freezeId,
        };
        try
        {
            return await ProgressDisplay.RunAsync(
                _invocation.Context, records.KeyCountUpperBound, () => Volatile.Read(ref _sentRecordCount), Describe,
                () => _invocation.Client.Backups.ReplaceAsync(table, ReadMessages().ToAsyncEnumerable(), token));
        }
        // Once the last record is sent, a broken connection is an unknown outcome instead.
        catch (RegattaException e) when (e.Kind == FailureKind.Unreachable)
        {
            throw new CommandException(ExitCode.Unreachable, e.Message, "nothing was changed; run the command again");
        }

        IEnumerable<ReplaceRecord> ReadMessages()
        {
            foreach (ImportRecord record in records.Read())
                yield return ToMessage(record);
            Volatile.Write(ref _sentRecordCount, records.KeyCountUpperBound);
        }

        string Describe()
        {
            long sent = Volatile.Read(ref _sentRecordCount);
            if (sent < records.KeyCountUpperBound || isDryRun)
                return string.Create(CultureInfo.InvariantCulture, $"sending: {sent:N0} records");
            return "installing the table at the leader site";
        }
    }

    // The node checks the limits too, but it does not know the line.
    private ReplaceRecord ToMessage(ImportRecord record)
    {
        if (record.Key.Length > target.MaxKeyBytes)
            throw TooLargeError(record.InputLine, "key", record.Key.Length, target.MaxKeyBytes);
        if (record.Value.Length > target.MaxValueBytes)
            throw TooLargeError(record.InputLine, "value", record.Value.Length, target.MaxValueBytes);
        Volatile.Write(ref _sentRecordCount, _sentRecordCount + 1);
        return new ReplaceRecord { Key = ByteString.CopyFrom(record.Key.Span), Value = ByteString.CopyFrom(record.Value.Span) };
    }

    private CommandException TooLargeError(long line, string part, int bytes, int limit) => new(
        ExitCode.Failed, $"{import.Input.Locate(line)}: the {part} has {bytes} bytes, the limit is {limit}",
        $"nothing was changed; fix the line, or raise limits.max-{part}-bytes on the nodes of all sites");
}
