using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.Feed;

/// <summary>Gives each table its <see cref="SharedFeed"/>, which lives as long as the table. Thread-safe.</summary>
internal sealed class SharedFeeds(ServerOptions options, TimeProvider time, ILogger<SharedFeeds> logger)
{
    /// <summary>Batches are kept small, because other tables and watermarks on the same stream wait while a batch is sent.</summary>
    private const int MostBatchBytes = 256 << 10;

    private readonly ConditionalWeakTable<ServedTable, SharedFeed> _feeds = [];
    private readonly RecentChanges _recent = new();

    public SharedFeed Of(ServedTable table) => _feeds.GetValue(
        table, added => new SharedFeed(added, _recent, (int)Math.Min(options.ReplicationMessageBytes, MostBatchBytes), time, logger));
}
