using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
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
                + "confirmation first.")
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
            DeleteRangeResponse reply = await run.Client.Kv.DeleteRangeAsync(request, token);
            WriteReply reported = new(reply.Header, request.Count || request.PrevKv ? reply.Deleted : null, reply.PrevKvs);
            await run.Context.PrintAsync(output => reported.Write(output, run.Format()));
            await sites.WaitAsync(run, reply.Header, token);
        });
    }
}
