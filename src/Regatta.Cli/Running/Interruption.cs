using System.Runtime.InteropServices;

namespace Regatta.Cli.Running;

/// <summary>Converts Ctrl-C and SIGTERM to a cancellation. After the first signal, Ctrl-C ends the process at once.</summary>
internal sealed class Interruption(bool hasDeadline) : IDisposable
{
    private readonly CancellationTokenSource _source = new();
    private readonly List<PosixSignalRegistration> _registrations = [];

    public CancellationToken Token => _source.Token;

    /// <param name="hasDeadline">Whether the first signal starts the <see cref="StopDeadline"/>.</param>
    public static Interruption Listen(bool hasDeadline)
    {
        Interruption interruption = new(hasDeadline);
        interruption._registrations.Add(PosixSignalRegistration.Create(PosixSignal.SIGINT, interruption.OnSignal));
        interruption._registrations.Add(PosixSignalRegistration.Create(PosixSignal.SIGTERM, interruption.OnSignal));
        return interruption;
    }

    public void Dispose()
    {
        foreach (PosixSignalRegistration registration in _registrations)
            registration.Dispose();
        _source.Dispose();
    }

    private void OnSignal(PosixSignalContext context)
    {
        bool again = _source.IsCancellationRequested;
        context.Cancel = !(again && context.Signal == PosixSignal.SIGINT);
        if (again)
            return;
        // Start the deadline first, because cancellation runs callbacks that can block.
        if (hasDeadline)
            StopDeadline.Start();
        _source.Cancel();
    }
}
