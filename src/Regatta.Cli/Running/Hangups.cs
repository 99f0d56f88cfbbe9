using System.Runtime.InteropServices;
using System.Threading.Channels;
using Regatta.Platform;

namespace Regatta.Cli.Running;

/// <summary>Receives SIGHUP. A signal waits until it is read, and several that wait count as one.</summary>
internal sealed class Hangups : IDisposable
{
    private readonly Channel<bool> _pending = Channel.CreateBounded<bool>(1);
    private readonly PosixSignalRegistration? _registration;

    public Hangups() => _registration = ThisProcess.OnHangup(() => _pending.Writer.TryWrite(true));

    public async Task NextAsync(CancellationToken token) => await _pending.Reader.ReadAsync(token);

    public void Dispose() => _registration?.Dispose();
}
