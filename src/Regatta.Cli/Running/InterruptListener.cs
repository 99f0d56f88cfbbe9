using System.Diagnostics.CodeAnalysis;
using System.Runtime.InteropServices;

namespace Regatta.Cli.Running;

/// <summary>Converts Ctrl-C and SIGTERM to a cancellation. After the first signal, Ctrl-C ends the process at once.</summary>
[SuppressMessage("Usage", "CA2213", Justification = "A handler can still run after Dispose. The token sources hold no resources.")]
internal sealed class InterruptListener(bool hasDeadline) : IDisposable
{
    private readonly CancellationTokenSource _interruptSource = new();
    private readonly CancellationTokenSource _sigtermSource = new();
    private readonly List<PosixSignalRegistration> _registrations = [];

    public CancellationToken Token => _interruptSource.Token;

    /// <summary>Is cancelled by SIGTERM only.</summary>
    public CancellationToken SigtermToken => _sigtermSource.Token;

    public static InterruptListener Listen(bool hasDeadline)
    {
        InterruptListener listener = new(hasDeadline);
        listener._registrations.Add(PosixSignalRegistration.Create(PosixSignal.SIGINT, listener.OnSignal));
        listener._registrations.Add(PosixSignalRegistration.Create(PosixSignal.SIGTERM, listener.OnSignal));
        return listener;
    }

    public void Dispose()
    {
        foreach (PosixSignalRegistration registration in _registrations)
            registration.Dispose();
    }

    public void OnSignal(PosixSignalContext context)
    {
        bool isRepeated = _interruptSource.IsCancellationRequested;
        context.Cancel = !(isRepeated && context.Signal == PosixSignal.SIGINT);
        if (context.Signal == PosixSignal.SIGTERM)
            _sigtermSource.Cancel();
        if (isRepeated)
            return;
        // Start the deadline first, because cancellation runs callbacks that can block.
        if (hasDeadline)
            ShutdownWatchdog.Start();
        _interruptSource.Cancel();
    }
}
