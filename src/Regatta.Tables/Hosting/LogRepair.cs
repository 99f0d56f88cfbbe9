using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Log;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Rocks;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Checks the Raft log at the start, and replaces a damaged one if other nodes or the upstream have what it held. Otherwise it changes
/// nothing. A log counts as damaged unless its files prove that it is complete. See docs/design/storage.md#damaged-small-files-and-logs and
/// #truncated-and-lost-files.
/// </summary>
internal sealed partial class LogRepair(NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time)
{
    private readonly ILogger _logger = loggers.CreateLogger<LogRepair>();

    private bool _wasRepairRefused;

    private int SiteSize => directory.Identity.Nodes is { IsEmpty: false } nodes ? nodes.Count : options.Site?.Members.Count ?? 1;

    // The other nodes must form a majority without this one.
    private bool CanRecoverFromPeers => SiteSize >= 3;

    // Once the nodes of a site have changed, only the log knows the members of its groups.
    private bool CanRebuildFromUpstream => SiteSize == 1 && directory.Identity is { Nodes.IsEmpty: true, State: NodeState.Member }
        && options.RecordUpstreamCatchUpNeeded is not null && EmptyLogRebuild.HoldsOnlyReplicatedChanges(directory);

    /// <summary>Opens the log, after a repair if necessary. This can wait indefinitely for the other nodes.</summary>
    /// <exception cref="InvalidDataException">The log can be neither opened nor repaired.</exception>
    public async Task<RaftLogStore> OpenAsync(
        FailStop failStop, RaftEventTrace? trace, StorageEnvironment environment, CancellationToken cancellationToken)
    {
        RaftLogStore? log = null;
        try
        {
            // Without node.json, nothing shows whose votes the log has.
            if (directory.IdentityLoss is { } loss)
                throw new InvalidDataException($"{loss}. {RaftLogStore.RecoveryAdvice}");
            if (directory.MustHaveLog)
                RaftLogStore.ThrowIfFilesAreLost(directory.LogPath);
            else
                RaftLogStore.DeleteIfHalfCreated(directory.LogPath);
            log = Open();
            foreach (long _ in log.VerifyChecksumsInSteps())
                cancellationToken.ThrowIfCancellationRequested();
            return log;
        }
        catch (Exception e)
        {
            log?.Dispose();
            if (e is not InvalidDataException)
                throw;
            directory.LogDamage = e.Message;
            _wasRepairRefused = !await TryRepairAsync(e.Message, environment, cancellationToken).ConfigureAwait(false);
            // A log that opens still serves the tables whose entries are intact.
            if (_wasRepairRefused && log is null)
                throw;
        }

        return Open();

        RaftLogStore Open() => RaftLogStore.Open(directory.LogPath, options.Log, failStop, beforeWrite: null, trace);
    }

    /// <summary>
    /// Reports damage that was found while the node runs. Stops the node only if the next start is likely to repair the log: a node that
    /// keeps running can still be backed up, and counts for the majority.
    /// </summary>
    public void OnDamage(string damage, ISitePeerRpc site, FailStop failStop)
    {
        directory.LogDamage = damage;
        if (!_wasRepairRefused && directory.Repairs.GetBackoff(time.GetUtcNow()) == TimeSpan.Zero
            && (CanRecoverFromPeers ? site.UnreachableNodeDescriptions.IsEmpty : CanRebuildFromUpstream))
            failStop.Trigger($"{RaftLogStore.WithoutAdvice(damage)} Start the node again: it then repairs the log.");
    }

    private async Task<bool> TryRepairAsync(string damage, StorageEnvironment environment, CancellationToken cancellationToken)
    {
        if (!CanRecoverFromPeers && !CanRebuildFromUpstream)
            return false;
        TimeSpan backoff = directory.Repairs.GetBackoff(time.GetUtcNow());
        LogDamaged(backoff.TotalSeconds, RaftLogStore.WithoutAdvice(damage));
        if (backoff > TimeSpan.Zero)
        {
            options.Progress.Report(
                $"its Raft log is damaged. After repeated repairs it waits {backoff.TotalSeconds:0} s: replace its disk");
            await Task.Delay(backoff, time, cancellationToken).ConfigureAwait(false);
        }

        if (CanRecoverFromPeers
            && !await CopiedDirectoryStartup.PeersHaveAllDataAsync(directory, options, loggers, time, cancellationToken)
                .ConfigureAwait(false))
        {
            LogRefused();
            return false;
        }

        directory.Repairs.Record("the Raft log", time.GetUtcNow());
        options.Progress.Report("replacing its damaged Raft log");
        if (CanRecoverFromPeers)
        {
            directory.QuarantineLogAndTables();
        }
        else
        {
            options.RecordUpstreamCatchUpNeeded!([.. GroupLifecycle.ListGroupIds(directory.TablesPath)]);
            await EmptyLogRebuild.RunAsync(directory, options.Log, environment).ConfigureAwait(false);
        }

        directory.LogDamage = null;
        LogReplaced(directory.QuarantineRoot);
        return true;
    }

    [LoggerMessage(LogLevel.Error, "Raft log repair begins in {Seconds} s: {Damage}")]
    private partial void LogDamaged(double seconds, string damage);

    [LoggerMessage(LogLevel.Error, "Raft log not repaired: too few other nodes have all their data")]
    private partial void LogRefused();

    [LoggerMessage(LogLevel.Warning, "Raft log moved to {Directory}. The node fetches what it lacks, and serves nothing until then")]
    private partial void LogReplaced(string directory);
}
