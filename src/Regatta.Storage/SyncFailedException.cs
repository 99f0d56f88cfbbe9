namespace Regatta.Storage;

/// <summary>
/// An fsync failed: earlier writes may never reach the disk, even if a later fsync of the file succeeds. Do not retry; the node must stop
/// (see <see cref="Files.DurableFile"/>).
/// </summary>
public sealed class SyncFailedException : IOException
{
    public SyncFailedException(string message)
        : base(message)
    {
    }
}
