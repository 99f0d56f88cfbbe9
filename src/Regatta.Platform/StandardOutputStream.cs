namespace Regatta.Platform;

/// <summary>
/// A stream for standard output that throws when the pipe is closed, so that a command piped into <c>head</c> stops instead of reading a
/// whole table. Not thread-safe.
/// </summary>
/// <remarks>
/// .NET's console stream ignores a closed pipe. A FileStream would keep its own position and overwrite what other processes write to the
/// same file.
/// </remarks>
internal sealed class StandardOutputStream : Stream
{
    private const int Descriptor = 1;
    private const string Name = "the output";

    public override bool CanRead => false;

    public override bool CanSeek => false;

    public override bool CanWrite => true;

    public override long Length => throw new NotSupportedException();

    public override long Position { get => throw new NotSupportedException(); set => throw new NotSupportedException(); }

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        while (buffer.Length > 0)
            buffer = buffer[(OperatingSystem.IsWindows() ? WriteOnWindows(buffer) : WriteOnUnix(buffer))..];
    }

    public override void Write(byte[] buffer, int offset, int count) => Write(buffer.AsSpan(offset, count));

    public override void Flush()
    {
        // Nothing is buffered.
    }

    public override int Read(byte[] buffer, int offset, int count) => throw new NotSupportedException();

    public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

    public override void SetLength(long value) => throw new NotSupportedException();

    private static int WriteOnWindows(ReadOnlySpan<byte> buffer)
    {
        if (Kernel32.WriteFile(Kernel32.GetStdHandle(Kernel32.StandardOutput), buffer, buffer.Length, out int written, 0))
            return written;
        throw SystemError.Code is Kernel32.BrokenPipe or Kernel32.PipeClosing or Kernel32.PipeNotConnected
            ? new ClosedPipeException()
            : new OutputFailedException(SystemError.CreateException("write", Name));
    }

    private static int WriteOnUnix(ReadOnlySpan<byte> buffer)
    {
        nint written = LibC.Write(Descriptor, buffer, (nuint)buffer.Length);
        if (written >= 0)
            return (int)written;
        if (SystemError.Code == LibC.ErrnoBrokenPipe)
            throw new ClosedPipeException();
        if (SystemError.Code != LibC.WouldBlock && SystemError.Code != LibC.ErrnoInterrupted)
            throw new OutputFailedException(SystemError.CreateException("write", Name));
        // Wait until standard output is writable. Another process that shares the terminal may have made it non-blocking.
        LibC.PollEntry entry = new() { Descriptor = Descriptor, Events = LibC.PollWritable };
        _ = LibC.Poll(ref entry, 1, -1);
        return 0;
    }
}

/// <summary>The reader of standard output has closed the pipe; the command exits without a message.</summary>
public sealed class ClosedPipeException : IOException;

/// <summary>Standard output cannot be written, for example because it is a file on a full disk.</summary>
public sealed class OutputFailedException(IOException cause) : IOException(cause.Message, cause);
