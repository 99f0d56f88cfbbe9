using System.Buffers.Binary;
using System.Globalization;
using Google.Protobuf;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// An encoded gRPC request in which only the key, and the number of the table, change from call to call. Fields are written by number: the
/// few that are needed are not worth a copy of etcd's .proto files.
/// </summary>
internal sealed class LoadRequest
{
    public const int KeyBytes = 16;

    private const int PrefixBytes = 5;

    private readonly byte[] _message;
    private readonly int _keyOffset;
    private readonly int _tableNumberOffset;

    public LoadRequest(LoadOptions options, LoadOperation operation, byte[] value)
    {
        bool isPut = operation == LoadOperation.Put;
        Path = (options.IsEtcd ? "/etcdserverpb.KV/" : "/regatta.v1.KV/") + (isPut ? "Put" : "Range");
        using MemoryStream stream = new();
        stream.Write(new byte[PrefixBytes]);
        using (CodedOutputStream output = new(stream, leaveOpen: true))
        {
            int field = 1;
            if (!options.IsEtcd)
            {
                Write(output, field++, ByteString.CopyFromUtf8(options.Tables > 1 ? options.Table + "000" : options.Table));
                output.Flush();
                _tableNumberOffset = options.Tables > 1 ? (int)stream.Length - 3 : 0;
            }

            Write(output, field++, ByteString.CopyFrom(new byte[KeyBytes]));
            output.Flush();
            _keyOffset = (int)stream.Length - KeyBytes;
            if (isPut)
                Write(output, field, ByteString.CopyFrom(value));
            else if (options.IsEtcd != (operation == LoadOperation.LinearizableGet))
                WriteTrue(output, options.IsEtcd ? 7 : 5); // etcd: serializable; Regatta: linearizable.
        }

        _message = stream.ToArray();
        BinaryPrimitives.WriteInt32BigEndian(_message.AsSpan(1), _message.Length - PrefixBytes);
    }

    public string Path { get; }

    public int Length => _message.Length;

    /// <returns>The request with its gRPC prefix; valid until the next call.</returns>
    public ReadOnlySpan<byte> Encode(int key, int table)
    {
        key.TryFormat(_message.AsSpan(_keyOffset, KeyBytes), out _, "D16", CultureInfo.InvariantCulture);
        if (_tableNumberOffset > 0)
            table.TryFormat(_message.AsSpan(_tableNumberOffset, 3), out _, "D3", CultureInfo.InvariantCulture);
        return _message;
    }

    private static void Write(CodedOutputStream output, int field, ByteString value)
    {
        output.WriteTag(field, WireFormat.WireType.LengthDelimited);
        output.WriteBytes(value);
    }

    private static void WriteTrue(CodedOutputStream output, int field)
    {
        output.WriteTag(field, WireFormat.WireType.Varint);
        output.WriteBool(true);
    }
}
