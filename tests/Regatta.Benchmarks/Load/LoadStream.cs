using System.Buffers.Binary;
using System.Net.Security;
using System.Net.Sockets;
using Regatta.Security;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// A connected socket, with TLS if there are certificates. Says whether a read would wait, which <see cref="SslStream"/> cannot: so it gets
/// one TLS record at a time.
/// </summary>
internal sealed class LoadStream : Stream
{
    private const int RecordHeaderBytes = 5;

    private readonly Socket _socket;
    private readonly SslStream? _tls;
    private readonly byte[] _received = new byte[1 << 20];
    private int _start;
    private int _end;

    /// <summary>Bytes of the present record that the TLS library has not taken yet.</summary>
    private int _recordBytesLeft;

    public LoadStream(Socket socket, CertificateStore? certificates, string host)
    {
        _socket = socket;
        if (certificates is null)
            return;
        SslClientAuthenticationOptions options = certificates.Current.ForClient(host);
        options.ApplicationProtocols = [SslApplicationProtocol.Http2];
        SslStream tls = new(this, leaveInnerStreamOpen: true);
        tls.AuthenticateAsClient(options);
        _tls = tls;
    }

    public override bool CanRead => true;

    public override bool CanWrite => true;

    public override bool CanSeek => false;

    public override long Length => throw new NotSupportedException();

    public override long Position
    {
        get => throw new NotSupportedException();
        set => throw new NotSupportedException();
    }

    /// <summary>Waits so long at most for something to receive.</summary>
    public bool Poll(TimeSpan timeout) => _end > _start || _socket.Poll(timeout, SelectMode.SelectRead);

    public void Send(ReadOnlySpan<byte> bytes)
    {
        if (_tls is not null)
            _tls.Write(bytes);
        else
            Write(bytes);
    }

    /// <returns>0: the server has closed the connection.</returns>
    public int Receive(Span<byte> buffer) => _tls?.Read(buffer) ?? _socket.Receive(buffer);

    /// <summary>For the TLS library: at most the rest of one record.</summary>
    public override int Read(Span<byte> buffer)
    {
        if (_recordBytesLeft == 0)
        {
            while (_end - _start < RecordHeaderBytes)
            {
                if (!Fill())
                    return 0;
            }

            _recordBytesLeft = RecordHeaderBytes + BinaryPrimitives.ReadUInt16BigEndian(_received.AsSpan(_start + 3));
        }

        if (_end == _start && !Fill())
            return 0;
        int count = Math.Min(Math.Min(buffer.Length, _recordBytesLeft), _end - _start);
        _received.AsSpan(_start, count).CopyTo(buffer);
        _start += count;
        _recordBytesLeft -= count;
        return count;
    }

    public override int Read(byte[] buffer, int offset, int count) => Read(buffer.AsSpan(offset, count));

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        while (!buffer.IsEmpty)
            buffer = buffer[_socket.Send(buffer)..];
    }

    public override void Write(byte[] buffer, int offset, int count) => Write(buffer.AsSpan(offset, count));

    public override void Flush()
    {
    }

    public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

    public override void SetLength(long value) => throw new NotSupportedException();

    protected override void Dispose(bool disposing)
    {
        if (disposing)
            _tls?.Dispose();
        base.Dispose(disposing);
    }

    private bool Fill()
    {
        _received.AsSpan(_start, _end - _start).CopyTo(_received);
        (_start, _end) = (0, _end - _start);
        int count = _socket.Receive(_received.AsSpan(_end));
        _end += count;
        return count > 0;
    }
}
