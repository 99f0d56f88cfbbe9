using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Kv;

/// <summary>Makes the checks that a Raft group makes for a proposal, without proposing. Thread-safe.</summary>
internal sealed class DryRunProposals(IGroupHost groups)
{
    /// <inheritdoc cref="Call.EndIfDryRun"/>
    /// <exception cref="ServerException">In a dry run: the group has no quorum, or no disk space for the command.</exception>
    public async ValueTask EndIfDryRunAsync(Call call, ITableGroup group, TableCommand command, CallDeadline deadline)
    {
        if (!call.IsDryRun)
            return;
        if (groups.GetDiskRefusal(group.GroupId, command) is { } refusal)
            throw new ServerException(ErrorKind.DiskFull, refusal);
        await group.BarrierBeforeWriteAsync(deadline);
        call.EndIfDryRun();
    }
}
