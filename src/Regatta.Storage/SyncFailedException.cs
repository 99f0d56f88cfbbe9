namespace Regatta.Storage;

/// <summary>
/// A sync failed: earlier writes may never reach the disk, even if a later sync of the same file succeeds. Do not retry; the node must stop
/// (see <see cref="Files.DurableFile"/>).
/// </summary>
public sealed class SyncFailedException : IOException
{
    public SyncFailedException(string message)
        : base(message)
    {
    }
}
