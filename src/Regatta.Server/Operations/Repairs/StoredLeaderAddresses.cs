using System.Collections.Immutable;
using System.Text;
using Microsoft.Extensions.Logging;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Operations.Repairs;

/// <summary>
/// Keeps the addresses of a promoted leader site in a file. Otherwise only the catalogue has them, and a node could not repair that once
/// its configured upstream is gone.
/// </summary>
internal sealed class StoredLeaderAddresses(
    NodeDirectory directory, UpstreamRoutes routes, SiteLeadership leadership, ServedTables served, TimeProvider time,
    ILogger<StoredLeaderAddresses> logger)
{
    private ImmutableArray<Uri> _storedAddresses = Read(directory);

    /// <summary>Returns the stored addresses, or none if the file is missing or damaged.</summary>
    public static ImmutableArray<Uri> Read(NodeDirectory directory) =>
    [
        .. Encoding.UTF8.GetString(ChecksummedFile.TryRead(directory.LeaderSiteAddressesPath) ?? [])
            .Split('\n', StringSplitOptions.RemoveEmptyEntries).Select(static address => new Uri(address)),
    ];

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(_ => Task.FromResult(SaveIfChanged()), [served.TablesPublished, leadership.Changed], time, logger, stopping);

    private TimeSpan SaveIfChanged()
    {
        if (leadership.LatestEpoch.Number > 0 && !leadership.IsLeaderSite && routes.LeaderAddresses() is [_, ..] current
            && !current.SequenceEqual(_storedAddresses))
        {
            ChecksummedFile.Write(directory.LeaderSiteAddressesPath, Encoding.UTF8.GetBytes(string.Join('\n', current)));
            _storedAddresses = current;
        }

        return Timeout.InfiniteTimeSpan;
    }
}
