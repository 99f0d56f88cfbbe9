namespace Regatta.Tables.Snapshots;

internal enum SnapshotRefusal
{
    /// <summary>The node has reached its limit on open snapshots.</summary>
    Busy = 0,

    /// <summary>The node's state is older than requested.</summary>
    Behind = 1,

    /// <summary>On every attempt, the node deleted the snapshot before the download had finished.</summary>
    Gone = 2,
}

/// <summary>
/// Thrown when another node cannot provide a snapshot now. Retry later or at another node; the data downloaded so far is kept.
/// </summary>
internal sealed class SnapshotUnavailableException(SnapshotRefusal reason, string message) : IOException(message)
{
    public SnapshotRefusal Reason => reason;
}
