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
internal sealed class ReplaceImport(FullImport import, ReplaceResponse target)
{
    private const string Answer = "replace";

    private readonly Invocation _run = import.Run;
    private long _sent;

    public static async Task RunAsync(FullImport import, CancellationToken token) =>
        await new ReplaceImport(import, await CheckAsync(import.Run, token)).ReplaceAsync(token);

    /// <summary>Gets every refusal that does not depend on the records, because sorting them can take minutes.</summary>
    private static async Task<ReplaceResponse> CheckAsync(Invocation run, CancellationToken token)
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
                "use the API port of a node that is newer than 1.0.0-rc.1, or use --prune");
        }
    }

    private async Task ReplaceAsync(CancellationToken token)
    {
        Confirmation confirmation = import.Confirmation;
        bool isDryRun = confirmation.IsDryRun(_run);
        // Ask first, so that nobody has to wait for the question.
        if (!isDryRun)
            await confirmation.ConfirmAsync(_run, Plan($"the records of {import.Source}", deleted: null), Answer, token);
        using SortedRecords records = await import.ReadAsync(token);
        ReplaceResponse reply = await SendAsync(records, isDryRun, token);
        long? deleted = reply.HasDeleted ? reply.Deleted : null;
        if (isDryRun)
            await confirmation.ConfirmAsync(_run, Plan(KeyCount.Of(reply.Records), deleted), Answer, token);
        else
            await _run.PrintFieldsAsync(("written", reply.Records), ("deleted", deleted), ("revision", reply.Revision));
    }

    private string[] Plan(string content, long? deleted) => target.Incarnation == 0
        ? [$"create table {_run.Table} with {content}"]
        : [
            $"replace the whole content of table {_run.Table} by {content}, at every site",
            deleted is { } count
                ? $"{KeyCount.Of(count)} will be deleted"
                : $"up to {import.MaxDeletePercent} % of its keys may be deleted",
            "writes made during the import will be lost; the table's history, watches, leases and locks end",
            "to be able to undo this, run `regatta backup create` first",
        ];

    private async Task<ReplaceResponse> SendAsync(SortedRecords records, bool isDryRun, CancellationToken token)
    {
        ReplaceTable table = new()
        {
            Name = _run.Table,
            Incarnation = target.Incarnation,
            MaxDeletePercent = (uint)import.MaxDeletePercent,
            DryRun = isDryRun,
        };
        try
        {
            return await ProgressDisplay.RunAsync(
                _run.Context, records.MaxCount, () => Volatile.Read(ref _sent), Describe,
                () => _run.Client.Backups.ReplaceAsync(table, Messages().ToAsyncEnumerable(), token));
        }
        // Once the last record is sent, a broken connection is an unknown outcome instead.
        catch (RegattaException e) when (e.Kind == FailureKind.Unreachable)
        {
            throw new CommandException(ExitCode.Unreachable, e.Message, "nothing was changed; run the command again");
        }

        IEnumerable<ReplaceRecord> Messages()
        {
            foreach (StoredRecord record in records.Read())
                yield return ToMessage(record);
            Volatile.Write(ref _sent, records.MaxCount);
        }

        string Describe() => Volatile.Read(ref _sent) is var sent && (sent < records.MaxCount || isDryRun)
            ? string.Create(CultureInfo.InvariantCulture, $"sending: {sent:N0} records")
            : "installing the table at the leader site";
    }

    // The node checks the limits too, but it does not know the line.
    private ReplaceRecord ToMessage(StoredRecord record)
    {
        if (record.Key.Length > target.MaxKeyBytes)
            throw TooLarge(record.Line, "key", record.Key.Length, target.MaxKeyBytes);
        if (record.Value.Length > target.MaxValueBytes)
            throw TooLarge(record.Line, "value", record.Value.Length, target.MaxValueBytes);
        Volatile.Write(ref _sent, _sent + 1);
        return new ReplaceRecord { Key = ByteString.CopyFrom(record.Key.Span), Value = ByteString.CopyFrom(record.Value.Span) };
    }

    private CommandException TooLarge(long line, string part, int bytes, int limit) => new(
        ExitCode.Failed, $"{import.Source}, line {line}: the {part} has {bytes} bytes, the limit is {limit}",
        $"nothing was changed; fix the line, or raise limits.max-{part}-bytes on the nodes of all sites");
}
