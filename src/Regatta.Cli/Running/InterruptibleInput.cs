using Regatta.Protocol;

namespace Regatta.Cli.Running;

/// <summary>
/// Wraps standard input so that reads can be cancelled. The underlying system call cannot be interrupted, so a cancelled read keeps running
/// on a background thread. Do not read again after a cancellation.
/// </summary>
internal sealed class InterruptibleInput(Stream source) : NonSeekableStream
{
    // A separate buffer: an abandoned read must not write to memory that the caller has reused.
    private byte[]? _buffer;

    public override bool CanRead => true;

    public override int Read(byte[] buffer, int offset, int count) => source.Read(buffer, offset, count);

    public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        byte[] readBuffer = _buffer ??= new byte[256 << 10];
        int maxBytes = Math.Min(readBuffer.Length, buffer.Length);
        int count = await Task.Run(() => source.Read(readBuffer, 0, maxBytes), CancellationToken.None).WaitAsync(cancellationToken);
        readBuffer.AsMemory(0, count).CopyTo(buffer);
        return count;
    }

    public override Task<int> ReadAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        ReadAsync(buffer.AsMemory(offset, count), cancellationToken).AsTask();
}
