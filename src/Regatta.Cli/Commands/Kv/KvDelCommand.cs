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
            KeyCount? planned = !keys.RangeEnd.IsEmpty || confirmation.IsDryRun(run)
                ? await KeyCount.ReadAsync(run, run.Table, keys, Consistency.Global, token)
                : null;
            if (planned is not null
                && !await confirmation.ConfirmAsync(run, [$"delete from table {run.Table}: {planned}"], run.Table, token))
                return;
            DeleteRangeRequest request = new()
            {
                Table = run.TableBytes,
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                PrevKv = run.Get(previous),
                // Counting the deleted keys requires read permission, which the user may lack. Request the count only if the user asked for
                // it, or if we were allowed to count the keys for the confirmation prompt.
                Count = run.Get(count) || planned is { IsDenied: false },
            };
            DeleteRangeResponse reply = await DeleteAsync(run, request, confirmation, token);
            WriteReply reported = new(reply.Header, request.Count || request.PrevKv ? reply.Deleted : null, reply.PrevKvs);
            await run.Context.PrintAsync(output => reported.Write(output, run.Format()));
            await sites.WaitAsync(run, reply.Header, token);
        });
    }

    private static async Task<DeleteRangeResponse> DeleteAsync(
        Invocation run, DeleteRangeRequest request, Confirmation confirmation, CancellationToken token)
    {
        if (request.RangeEnd.IsEmpty)
            return await run.Client.Kv.DeleteRangeAsync(request, token);
        using RegattaClient client = new(LongCall.ForSteps(run));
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
