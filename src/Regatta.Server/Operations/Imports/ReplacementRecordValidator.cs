using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Operations.Imports;

/// <summary>Validates and counts the records that replace a table's content. Not thread-safe.</summary>
/// <param name="revision">The create and mod revision of every key.</param>
internal sealed class ReplacementRecordValidator(Limits limits, long revision)
{
    private ByteString _lastKey = ByteString.Empty;

    public long Revision => revision;

    public long Count { get; private set; }

    /// <summary>The size of all records so far, as a quota counts it.</summary>
    public long TotalBytes { get; private set; }

    /// <exception cref="ServerException">A record is out of order, or exceeds a limit.</exception>
    public List<ImportedRecord> ValidateAndConvert(ReplaceRequest request)
    {
        List<ImportedRecord> page = new(request.Records.Count);
        RecordHeader header = new(revision, revision, Version: 1);
        foreach (ReplaceRecord record in request.Records)
        {
            (ByteString key, ByteString value) = (record.Key, record.Value);
            Count++;
            if (key.Span.SequenceCompareTo(_lastKey.Span) <= 0)
                throw ServerError.Invalid($"the key of record {Count} is empty, repeated, or not in ascending order").ToException();
            if (key.Length > limits.MaxKeyBytes)
                throw TooLarge("key", key.Length, limits.MaxKeyBytes);
            if (value.Length > limits.MaxValueBytes)
                throw TooLarge("value", value.Length, limits.MaxValueBytes);
            _lastKey = key;
            TotalBytes += TableSizeCounter.SizeOfRecord(key.Length, value.Length);
            page.Add(new ImportedRecord(new KeyRecord(key.Memory, header, value.Memory), LeaseTtl: 0));
        }

        return page;
    }

    private ServerException TooLarge(string part, int bytes, int limit) =>
        new(ErrorKind.TooLarge, $"the {part} of record {Count} in key order has {bytes} bytes, the limit is {limit}");
}
