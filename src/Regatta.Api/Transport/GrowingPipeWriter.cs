using System.IO.Pipelines;
using Microsoft.AspNetCore.Connections;

namespace Regatta.Api.Transport;

/// <summary>
/// Gives a connection's output larger <see cref="BufferBlocks"/> the more is written between two flushes. No block is larger than the
/// unflushed bytes before it, so the buffered memory at most doubles. Not thread-safe.
/// </summary>
internal sealed class GrowingPipeWriter(PipeWriter output) : PipeWriter
{
    private long _unflushedBytes;

    /// <summary>What is left of the current block.</summary>
    private int _freeBytes;

    public override bool CanGetUnflushedBytes => output.CanGetUnflushedBytes;

    public override long UnflushedBytes => output.UnflushedBytes;

    public static Task ServeAsync(ConnectionContext context, ConnectionDelegate next)
    {
        context.Transport = new DuplexPipe(context.Transport.Input, new GrowingPipeWriter(context.Transport.Output));
        return next(context);
    }

    public override Memory<byte> GetMemory(int sizeHint = 0)
    {
        bool fits = _freeBytes >= Math.Max(sizeHint, 1);
        Memory<byte> memory = output.GetMemory(fits ? sizeHint : Math.Max(sizeHint, BufferBlocks.LargestFilledBy(_unflushedBytes)));
        _freeBytes = memory.Length;
        return memory;
    }

    public override Span<byte> GetSpan(int sizeHint = 0) => GetMemory(sizeHint).Span;

    public override void Advance(int bytes)
    {
        output.Advance(bytes);
        _unflushedBytes += bytes;
        _freeBytes -= bytes;
    }

    public override ValueTask<FlushResult> FlushAsync(CancellationToken cancellationToken = default)
    {
        _unflushedBytes = 0;
        return output.FlushAsync(cancellationToken);
    }

    public override ValueTask<FlushResult> WriteAsync(ReadOnlyMemory<byte> source, CancellationToken cancellationToken = default)
    {
        (_unflushedBytes, _freeBytes) = (0, 0);
        return output.WriteAsync(source, cancellationToken);
    }

    public override void CancelPendingFlush() => output.CancelPendingFlush();

    public override void Complete(Exception? exception = null) => output.Complete(exception);

    public override ValueTask CompleteAsync(Exception? exception = null) => output.CompleteAsync(exception);

    private sealed record DuplexPipe(PipeReader Input, PipeWriter Output) : IDuplexPipe;
}
