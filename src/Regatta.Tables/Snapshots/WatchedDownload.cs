namespace Regatta.Tables.Snapshots;

/// <summary>A directory in which an interrupted fetch might leave files. Thread-safe.</summary>
internal sealed class WatchedDownload(SnapshotDownloadPaths paths, SemaphoreSlim fetchLock)
{
    private const long NoRevision = -1;

    private long _idleAtRevision = NoRevision;

    public SnapshotDownloadPaths Paths => paths;

    public SemaphoreSlim FetchLock => fetchLock;

    /// <summary>The table's revision when the files were first seen without a running fetch, or null.</summary>
    public long? IdleAtRevision
    {
        get => Volatile.Read(ref _idleAtRevision) is not NoRevision and var revision ? revision : null;
        set => Volatile.Write(ref _idleAtRevision, value ?? NoRevision);
    }
}
