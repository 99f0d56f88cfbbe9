namespace Regatta.Core;

/// <summary>Releases a semaphore that the caller has entered. Dispose it exactly once.</summary>
public readonly struct SemaphoreScope(SemaphoreSlim semaphore) : IDisposable
{
    public void Dispose() => semaphore.Release();
}

public static class SemaphoreScopeExtensions
{
    public static async Task<SemaphoreScope> EnterAsync(this SemaphoreSlim semaphore, CancellationToken cancellationToken)
    {
        await semaphore.WaitAsync(cancellationToken).ConfigureAwait(false);
        return new SemaphoreScope(semaphore);
    }
}
