using Regatta.Protocol;

namespace Regatta.Cli.Running;

/// <summary>
/// Wraps standard error, and drops what cannot be written. There is nowhere to report that failure, and it must not change what a command
/// does or its exit code.
/// </summary>
internal sealed class BestEffortOutput(Stream target) : NonSeekableStream
{
    public override bool CanWrite => true;

    public override void Write(byte[] buffer, int offset, int count)
    {
        try
        {
            target.Write(buffer, offset, count);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // For example, the log's disk is full.
        }
    }

    public override void Flush()
    {
        // Nothing is buffered.
    }
}
