using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Replication.Feed;

/// <summary>Gives each table its <see cref="SharedTableFeed"/>, which lives as long as the table. Thread-safe.</summary>
internal sealed class SharedFeedRegistry(ServerOptions options, TimeProvider time, ILogger<SharedFeedRegistry> logger)
{
    /// <summary>Batches are kept small, because other tables and watermarks on the same stream wait while a batch is sent.</summary>
    private const int MaxBatchBytes = 256 << 10;

    private readonly ConditionalWeakTable<ServedTable, SharedTableFeed> _feeds = [];
    private readonly ChangeBatchCache _batchCache = new();

    public SharedTableFeed GetOrCreate(ServedTable table) => _feeds.GetValue(
        table, newTable =>
            new SharedTableFeed(newTable, _batchCache, (int)Math.Min(options.ReplicationMessageBytes, MaxBatchBytes), time, logger));
}
