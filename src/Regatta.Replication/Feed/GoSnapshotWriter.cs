using System.Buffers.Binary;
using System.IO.Compression;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Mvcc;
using Snappier;

namespace Regatta.Replication.Feed;

/// <summary>
/// Serializes a table in Go Regatta's format, for <c>Snapshot.Stream</c> and <c>Maintenance.Backup</c>. Not thread-safe; the caller
/// disposes the view.
/// </summary>
/// <remarks>
/// The format is a framed snappy stream of length-prefixed commands, with a PUT for every key, in key order. A snapshot ends with a DUMMY
/// command that carries the revision. A backup has no DUMMY.
/// <para>
/// Every PUT is written twice, to work around a bug in Go Regatta 0.5.2. That version loads records in batches of half its
/// <c>raft.max-in-mem-log-size</c> (by default, batches of 3 MiB), and loses the record that fills each batch. The next record starts a new
/// batch, so one of the two copies always survives.
/// </para>
/// </remarks>
public sealed class GoSnapshotWriter : IDisposable
{
    private readonly ByteString _tableName;
    private readonly ITableView _view;
    private readonly bool _isBackup;
    private readonly ITableCursor _cursor;
    private readonly MemoryStream _compressedOutput = new();
    private readonly SnappyStream _snappy;
    private byte[] _recordBuffer = new byte[4096];
    private bool _isComplete;

    public GoSnapshotWriter(ByteString table, ITableView view, bool isBackup)
    {
        _tableName = table;
        _view = view;
        _isBackup = isBackup;
        // The format has no empty key, although a transaction of Go Regatta can write one.
        _cursor = view.Scan(KeyRange.WithPrefix(default));
        _snappy = new SnappyStream(_compressedOutput, CompressionMode.Compress, leaveOpen: true);
    }

    /// <summary>Every chunk except the last is at least <c>minBytes</c> bytes long.</summary>
    /// <param name="bytes">The chunk, which is valid until the next call.</param>
    /// <returns>False if the whole snapshot has already been read.</returns>
    public bool TryRead(int minBytes, out ReadOnlyMemory<byte> bytes, CancellationToken cancellationToken)
    {
        _compressedOutput.SetLength(0);
        while (!_isComplete && _compressedOutput.Length < minBytes)
        {
            cancellationToken.ThrowIfCancellationRequested();
            WriteNext();
        }

        bytes = _compressedOutput.GetBuffer().AsMemory(0, (int)_compressedOutput.Length);
        return bytes.Length > 0;
    }

    public void Dispose()
    {
        _snappy.Dispose();
        _cursor.Dispose();
    }

    private void WriteNext()
    {
        if (_cursor.MoveNext())
        {
            KeyValue pair = new() { Key = ByteString.CopyFrom(_cursor.Key), Value = ByteString.CopyFrom(_cursor.Value) };
            ReadOnlySpan<byte> record = Encode(new Command { Table = _tableName, Type = Command.Types.CommandType.Put, Kv = pair });
            _snappy.Write(record);
            _snappy.Write(record);
            return;
        }

        Command end = new() { Table = _tableName, Type = Command.Types.CommandType.Dummy, LeaderIndex = (ulong)_view.Revision };
        if (!_isBackup)
            _snappy.Write(Encode(end));
        _snappy.Flush();
        _isComplete = true;
    }

    /// <summary>Serializes a command with a length prefix. The result is valid only until the next call, which reuses the buffer.</summary>
    private ReadOnlySpan<byte> Encode(Command command)
    {
        int length = command.CalculateSize();
        int totalLength = sizeof(ulong) + length;
        if (_recordBuffer.Length < totalLength)
            _recordBuffer = new byte[totalLength * 2];
        BinaryPrimitives.WriteUInt64LittleEndian(_recordBuffer, (ulong)length);
        command.WriteTo(_recordBuffer.AsSpan(sizeof(ulong), length));
        return _recordBuffer.AsSpan(0, totalLength);
    }
}
