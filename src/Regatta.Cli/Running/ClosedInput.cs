using Regatta.Protocol;

namespace Regatta.Cli.Running;

/// <summary>
/// The standard input of a process that was started without one. A read fails, because <c>kv put KEY -</c> would take the end of the input
/// for an empty value. Thread-safe.
/// </summary>
internal sealed class ClosedInput : NonSeekableStream
{
    public override bool CanRead => true;

    public override int Read(byte[] buffer, int offset, int count) =>
        throw CommandException.UsageError("standard input is closed", "pipe the input into the command, or read it from a file");
}
