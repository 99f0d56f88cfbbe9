using System.Buffers;
using System.Text;

namespace Regatta.Cli.Output;

/// <summary>Buffers output to save system calls. Not thread-safe. Flush it at the end.</summary>
internal sealed class BufferedOutput(Stream stream) : IBufferWriter<byte>
{
    private const int BufferBytes = 64 << 10;

    private readonly ArrayBufferWriter<byte> _buffer = new(BufferBytes);

    public void Advance(int count) => _buffer.Advance(count);

    public Memory<byte> GetMemory(int sizeHint = 0) => _buffer.GetMemory(sizeHint);

    public Span<byte> GetSpan(int sizeHint = 0) => _buffer.GetSpan(sizeHint);

    public void WriteLine(string text)
    {
        Encoding.UTF8.GetBytes(text, this);
        this.Write("\n"u8);
    }

    public void WriteRaw(ReadOnlySpan<byte> bytes, bool newLine)
    {
        this.Write(bytes);
        if (newLine)
            this.Write("\n"u8);
    }

    /// <summary>Call this after writing each complete record.</summary>
    public ValueTask FlushIfFullAsync(CancellationToken token) =>
        _buffer.WrittenCount < BufferBytes ? ValueTask.CompletedTask : FlushAsync(token);

    public async ValueTask FlushAsync(CancellationToken token)
    {
        await stream.WriteAsync(_buffer.WrittenMemory, token);
        _buffer.ResetWrittenCount();
    }
}
