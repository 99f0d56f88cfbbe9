using System.Buffers;
using System.IO.Pipelines;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;

namespace Regatta.Api.Transport;

/// <summary>
/// Combines replies that are ready at the same time into one TLS record. The web server flushes after each reply, so each would otherwise
/// be encrypted and sent separately. This adds no delay, because replies accumulate only while the previous record is being sent.
/// </summary>
internal sealed class TlsWriteBatchingPipe(PipeReader input, PipeWriter output) : IDuplexPipe
{
    private const int MaxTlsRecordBytes = 16 << 10;

    public PipeReader Input => input;

    public PipeWriter Output => output;

    /// <summary>
    /// Runs the connection's handler with batched output. Completes when the handler has finished and all its output is sent.
    /// </summary>
    public static async Task ServeAsync(ConnectionContext context, ConnectionDelegate next)
    {
        IDuplexPipe encrypted = context.Transport;
        Pipe responses = new(new PipeOptions(context.Features.Get<IMemoryPoolFeature>()?.MemoryPool, useSynchronizationContext: false));
        context.Transport = new TlsWriteBatchingPipe(encrypted.Input, new GrowingPipeWriter(responses.Writer));
        Task sendTask = SendAsync(responses.Reader, encrypted.Output);
        try
        {
            await next(context);
        }
        finally
        {
            await responses.Writer.CompleteAsync();
            await sendTask;
            context.Transport = encrypted;
        }
    }

    private static async Task SendAsync(PipeReader responses, PipeWriter encrypted)
    {
        Exception? failure = null;
        try
        {
            while (true)
            {
                ReadResult read = await responses.ReadAsync();
                if (read.Buffer.IsEmpty && read.IsCompleted)
                    break;
                ReadOnlySequence<byte> record = read.Buffer.Slice(0, Math.Min(read.Buffer.Length, MaxTlsRecordBytes));
                record.CopyTo(encrypted.GetSpan((int)record.Length));
                encrypted.Advance((int)record.Length);
                responses.AdvanceTo(record.End);
                if ((await encrypted.FlushAsync()).IsCompleted)
                    break;
            }
        }
        catch (Exception e)
        {
            // The connection is broken. Pass the error through the pipe, so that the web server sees it on its next write.
            failure = e;
        }

        await responses.CompleteAsync(failure);
    }
}
