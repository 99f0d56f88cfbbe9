using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv del</c>: deletes a key or a range of keys.</summary>
internal static class KvDelCommand
{
    public static Command Create(CommonOptions common)
    {
        Flag previous = new("--prev-kv", "Print the deleted keys and values, and how many there were.");
        Flag count = new("--count", "Print how many keys were deleted, even for a single key.");
        Command command = new("del",
            "Delete a key or a range of keys. Succeeds even if there is nothing to delete. For a range, shows a plan and asks for "
                + "confirmation first. A range with too many keys for one revision is deleted in parts, after a second confirmation.")
        {
            previous, count, common.Message, common.Session,
        };
        KeyOptions selection = new(command, isReading: false);
        SiteWait sites = new(command);
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            KeySelection keys = selection.Select(run);
            await sites.CheckAsync(run, token);
            DeleteRangeRequest request = new()
            {
                Table = run.TableBytes,
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                PrevKv = run.Get(previous),
                Count = run.Get(count),
            };
            DeleteRangeResponse? reply = keys.RangeEnd.IsEmpty && !confirmation.IsDryRun(run)
                ? await run.Client.Kv.DeleteRangeAsync(request, token)
                : await TableSession.RunAsync(
                    run, "the delete", "check the table's new content before you run the command again", PlanAndDeleteAsync, token);
            if (reply is null)
                return;
            WriteReply reported = new(reply.Header, request.Count || request.PrevKv ? reply.Deleted : null, reply.PrevKvs);
            await run.Context.PrintAsync(output => reported.Write(output, run.Format()));
            await sites.WaitAsync(run, reply.Header, token);

            async Task<DeleteRangeResponse?> PlanAndDeleteAsync(Session session, CancellationToken ending)
            {
                KeyCount planned =
                    await KeyCount.ReadAsync(run, run.Connection with { Session = session }, run.Table, keys, Consistency.Global, ending);
                if (!await confirmation.ConfirmAsync(run, [.. Plan(run.Table, planned)], run.Table, ending))
                    return null;
                // Counting the deleted keys requires read permission, which the user may lack.
                request.Count |= !planned.IsDenied;
                using RegattaClient client = new(LongCall.ForSteps(run) with { Session = session });
                return await DeleteAsync(run, client, request, confirmation, ending);
            }
        });
    }

    private static IEnumerable<string> Plan(string table, KeyCount keys)
    {
        yield return $"delete from table {table}: {keys}";
        if (keys.Count > RangeDeletion.MaxPartKeys)
            yield return "if the node refuses so many keys in one revision, they are deleted in parts, which is not atomic";
    }

    private static async Task<DeleteRangeResponse> DeleteAsync(
        Invocation run, RegattaClient client, DeleteRangeRequest request, Confirmation confirmation, CancellationToken token)
    {
        try
        {
            return await client.Kv.DeleteRangeAsync(request, token);
        }
        // Finding the parts needs the right to read, as counting does.
        catch (RegattaException e) when (RangeDeletion.IsTooLarge(e) && request is { Count: true, PrevKv: false })
        {
            string[] plan =
            [
                "these keys are too many for one revision, so delete them in parts, in key order",
                "this is not atomic: readers see a partly deleted range, and only a backup brings the keys back",
            ];
            await confirmation.ConfirmAsync(run, plan, run.Table, token);
            return await new RangeDeletion(run, client, request).RunAsync(token);
        }
    }
}
