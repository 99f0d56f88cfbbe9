using System.ComponentModel;
using System.Runtime.InteropServices;

namespace Regatta.Cli.Running;

/// <summary>
/// A stream for standard output that throws when the pipe is closed, so that a command piped into <c>head</c> stops instead of reading a
/// whole table. Not thread-safe.
/// </summary>
/// <remarks>
/// .NET's console stream ignores a closed pipe. A FileStream would keep its own position and overwrite what other processes write to the
/// same file.
/// </remarks>
internal sealed partial class StandardOutput : Stream
{
    private const int OutputHandle = 1;
    private const int Eintr = 4;
    private const int Epipe = 32;

    private static readonly int Eagain = OperatingSystem.IsMacOS() ? 35 : 11;

    public override bool CanRead => false;

    public override bool CanSeek => false;

    public override bool CanWrite => true;

    public override long Length => throw new NotSupportedException();

    public override long Position { get => throw new NotSupportedException(); set => throw new NotSupportedException(); }

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        while (buffer.Length > 0)
        {
            nint written = WriteNative(OutputHandle, buffer, (nuint)buffer.Length);
            if (written >= 0)
                buffer = buffer[(int)written..];
            else
                AfterError(Marshal.GetLastPInvokeError());
        }
    }

    public override void Write(byte[] buffer, int offset, int count) => Write(buffer.AsSpan(offset, count));

    public override void Flush()
    {
        // Nothing is buffered.
    }

    public override int Read(byte[] buffer, int offset, int count) => throw new NotSupportedException();

    public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

    public override void SetLength(long value) => throw new NotSupportedException();

    private static void AfterError(int errno)
    {
        if (errno == Epipe)
            throw new ClosedPipeException();
        // Another process may have set the shared terminal to non-blocking: wait until it accepts bytes.
        if (errno == Eagain)
        {
            PollEntry entry = new() { Handle = OutputHandle, Events = 4 };
            _ = Poll(ref entry, 1, -1);
        }
        else if (errno != Eintr)
            throw new IOException($"writing the output failed: {new Win32Exception(errno).Message}");
    }

    /// <summary>libc's <c>struct pollfd</c>.</summary>
    [StructLayout(LayoutKind.Sequential)]
    private struct PollEntry
    {
        public int Handle;
        public short Events;
        public short Returned;
    }

    [LibraryImport("libc", EntryPoint = "write", SetLastError = true)]
    private static partial nint WriteNative(int handle, ReadOnlySpan<byte> buffer, nuint count);

    [LibraryImport("libc", EntryPoint = "poll", SetLastError = true)]
    private static partial int Poll(ref PollEntry entries, nuint count, int timeout);
}

/// <summary>The reader of standard output has closed the pipe; the command exits without a message.</summary>
internal sealed class ClosedPipeException : IOException;
