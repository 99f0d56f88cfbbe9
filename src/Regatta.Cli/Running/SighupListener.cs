using System.Runtime.InteropServices;
using System.Threading.Channels;
using Regatta.Platform;

namespace Regatta.Cli.Running;

/// <summary>Receives SIGHUP. A signal waits until it is read, and several that wait count as one.</summary>
internal sealed class SighupListener : IDisposable
{
    private readonly Channel<bool> _pendingSignal = Channel.CreateBounded<bool>(1);
    private readonly PosixSignalRegistration? _registration;

    public SighupListener() => _registration = ThisProcess.OnHangup(() => _pendingSignal.Writer.TryWrite(true));

    public async Task WaitAsync(CancellationToken token) => await _pendingSignal.Reader.ReadAsync(token);

    public void Dispose() => _registration?.Dispose();
}
