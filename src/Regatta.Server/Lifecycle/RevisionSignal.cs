using Regatta.Core;

namespace Regatta.Server.Lifecycle;

/// <summary>The revision decreases only if the underlying state is replaced. Thread-safe.</summary>
internal sealed class RevisionSignal
{
    private long _revision;
    private volatile bool _isClosed;

    public WakeAllSignal Changed { get; } = new();

    public long Revision => Volatile.Read(ref _revision);

    public void Set(long revision)
    {
        Volatile.Write(ref _revision, revision);
        Changed.Raise();
    }

    /// <summary>Fails all waiters: the revision will not change any more.</summary>
    public void Close()
    {
        _isClosed = true;
        Changed.Raise();
    }

    /// <exception cref="TableClosedException">The signal was closed before the revision was reached.</exception>
    public async Task WaitAsync(long revision, CancellationToken cancellationToken)
    {
        for (Task changed = Changed.Next; Revision < revision; changed = Changed.Next)
        {
            if (_isClosed && Revision < revision)
                throw new TableClosedException(ServerError.Stopping.Message);
            await changed.WaitAsync(cancellationToken);
        }
    }
}
