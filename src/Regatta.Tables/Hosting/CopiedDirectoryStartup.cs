using Microsoft.Extensions.Logging;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Site;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Handles startup from a copied data directory, such as a restored backup, or a volume snapshot that a peer has noticed. The copy may
/// lack writes that this node has acknowledged. If the other nodes have all the data, this node discards the copy and fetches the data
/// from them. Otherwise it uses the copy.
/// </summary>
/// <remarks>See docs/design/failover.md#a-disk-that-went-back.</remarks>
internal static partial class CopiedDirectoryStartup
{
    /// <summary>
    /// This can wait indefinitely for the other nodes to say whether they have all the data. Call it before opening any database in the
    /// directory.
    /// </summary>
    public static async Task KeepOrDiscardAsync(
        NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken)
    {
        ILogger logger = loggers.CreateLogger(typeof(CopiedDirectoryStartup));
        if (directory.Identity.State == NodeState.RecoveringLostDisk
            || await PeersHaveAllDataAsync(directory, options, loggers, time, cancellationToken).ConfigureAwait(false))
        {
            LogGivenUp(logger, directory.Root);
            directory.WipeForRecovery();
        }
        else
        {
            LogTaken(logger, directory.Root);
            directory.ContinueFromCopy();
        }
    }

    /// <inheritdoc cref="SiteBootstrap.PeersHaveAllDataAsync"/>
    public static async Task<bool> PeersHaveAllDataAsync(
        NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken)
    {
        if (options.Site is not { } site)
            return false;
        // Prefer the stored node list to the configured one, which may name removed nodes that would never answer.
        if (!directory.Identity.Nodes.IsEmpty)
            site = site with { Members = directory.Identity.Nodes };
        if (site.Members.Count == 1)
            return false;
        SiteNetwork network = new(directory, site, options.Groups.Engine, options.Progress, loggers, time);
        await using (network.ConfigureAwait(false))
            return await network.EnoughPeersHaveDataAsync(cancellationToken).ConfigureAwait(false);
    }

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Data directory {Directory} is a copy and may lack acknowledged writes. The other nodes have all data: "
            + "this node deletes its tables and fetches them from the others")]
    private static partial void LogGivenUp(ILogger logger, string directory);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Data directory {Directory} is a copy, and too few other nodes have all data. The site continues with the copies: "
            + "writes made after the copy may be lost")]
    private static partial void LogTaken(ILogger logger, string directory);
}
