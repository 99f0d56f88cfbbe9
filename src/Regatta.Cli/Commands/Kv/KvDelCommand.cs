using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal static class KvDelCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Flag prevKv = new("--prev-kv", "Print the deleted keys and values, and how many there were.");
        Flag count = new("--count", "Print how many keys were deleted, even for a single key.");
        ValueOption<long?> ifRevision = new("--if-revision", "REVISION",
            "Delete one key only if it was last changed at this revision (mod_revision in `regatta kv get -o json`). "
                + "Otherwise, exit with code 1.");
        Command command = new("del",
            "Delete a key or a range of keys. Succeeds even if there is nothing to delete. For a range, shows a plan and asks for "
                + "confirmation first. A range with too many keys for one revision is deleted in parts, after a second confirmation.")
        {
            ifRevision, prevKv, count, common.WriteMessageOption, common.SessionFileOption,
        };
        KeySelectionOptions keyOptions = new(command, isReadOnly: false);
        SiteWaiter siteWait = new(command);
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            KeySelection keys = keyOptions.GetSelection(run);
            long? modRevision = run.Get(ifRevision);
            if (modRevision is not null && !keys.RangeEnd.IsEmpty)
                throw CommandException.UsageError(
                    "--if-revision applies to one key, not to a range", "to delete a range under a condition, use `regatta kv txn`");
            await siteWait.ValidateOptionsAsync(run, token);
            DeleteRangeRequest request = new()
            {
                Table = run.TableNameUtf8,
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                PrevKv = run.Get(prevKv),
                Count = run.Get(count),
            };
            DeleteRangeResponse? reply;
            if (keys.RangeEnd.IsEmpty && !confirmation.IsDryRun(run))
            {
                reply = await DeleteKeyAsync(run, request, modRevision, token);
            }
            else
            {
                reply = await TableIncarnationPin.RunAsync(
                    run, "the delete", "check the table's new content before you run the command again", PlanAndDeleteAsync, token);
            }

            if (reply is null)
                return;
            WriteResultPrinter result = new(reply.Header, request.Count || request.PrevKv ? reply.Deleted : null, reply.PrevKvs);
            await run.Context.PrintAsync(output => result.Write(output, run.GetFormat()));
            await siteWait.WaitAsync(run, reply.Header, token);

            async Task<DeleteRangeResponse?> PlanAndDeleteAsync(Session session, CancellationToken sessionAborted)
            {
                AffectedKeyCount keyCount =
                    await AffectedKeyCount.ReadAsync(
                        run, run.ConnectionOptions with { Session = session }, run.Table, keys, Consistency.Global, sessionAborted);
                // Counting the deleted keys requires read permission, which the user may lack.
                request.Count |= !keyCount.IsPermissionDenied;
                if (!await confirmation.ConfirmAsync(run, [.. DescribePlan(run.Table, keyCount)], run.Table, sessionAborted))
                {
                    await CheckAsync(run, request, modRevision, sessionAborted);
                    return null;
                }

                using RegattaClient client = new(LongRunningCall.WithStepTimeout(run) with { Session = session });
                return await DeleteAsync(run, client, request, confirmation, sessionAborted);
            }
        });
    }

    private static async Task<DeleteRangeResponse> DeleteKeyAsync(
        CommandInvocation run, DeleteRangeRequest request, long? modRevision, CancellationToken token)
    {
        if (modRevision is null)
            return await run.Client.Kv.DeleteRangeAsync(request, token);
        using KeyCompareAndSwap swap = new(run, request.Key);
        return await swap.DeleteAsync(modRevision.Value, request.PrevKv, token);
    }

    private static IEnumerable<string> DescribePlan(string table, AffectedKeyCount keys)
    {
        yield return $"delete from table {table}: {keys}";
        if (keys.Count > BatchedRangeDelete.MaxBatchKeys)
            yield return "if the node refuses so many keys in one revision, they are deleted in parts, which is not atomic";
    }

    // Finding the parts needs the right to read, as counting does.
    private static bool CanDeleteInParts(DeleteRangeRequest request, RegattaException refusal) =>
        BatchedRangeDelete.IsTooLarge(refusal) && request is { Count: true, PrevKv: false };

    private static async Task CheckAsync(CommandInvocation run, DeleteRangeRequest request, long? modRevision, CancellationToken token)
    {
        if (modRevision is not null)
        {
            using KeyCompareAndSwap swap = new(run, request.Key);
            await swap.CheckDeleteAsync(modRevision.Value, request.PrevKv, token);
            return;
        }

        try
        {
            await run.CheckAsync(client => client.Kv.DeleteRangeAsync(request, token));
        }
        catch (RegattaException e) when (CanDeleteInParts(request, e))
        {
            run.Warn("these keys are too many for one revision, so they would be deleted in parts");
        }
    }

    private static async Task<DeleteRangeResponse> DeleteAsync(
        CommandInvocation run, RegattaClient client, DeleteRangeRequest request, ConfirmationPrompt confirmation, CancellationToken token)
    {
        try
        {
            return await client.Kv.DeleteRangeAsync(request, token);
        }
        catch (RegattaException e) when (CanDeleteInParts(request, e))
        {
            string[] plan =
            [
                "these keys are too many for one revision, so delete them in parts, in key order",
                "this is not atomic: readers see a partly deleted range, and only a backup brings the keys back",
            ];
            await confirmation.ConfirmAsync(run, plan, run.Table, token);
            return await new BatchedRangeDelete(run, client, request).RunAsync(token);
        }
    }
}
