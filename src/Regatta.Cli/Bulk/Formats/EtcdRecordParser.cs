using System.Text.Json;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Parses etcd's <c>mvccpb.KeyValue</c> as etcdctl prints it: bytes are base64, and empty fields are left out.</summary>
internal sealed class EtcdRecordParser(ImportNotes notes) : JsonRecordParser
{
    private bool _hasRevision;

    protected override string SyntaxHint => "a record of etcd is an object with key and value in base64, and with revisions";

    protected override void Reset()
    {
        base.Reset();
        _hasRevision = false;
    }

    protected override string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        if (reader.ValueTextEquals("key"u8))
            return Key.ReadBase64(ref reader, "key");
        if (reader.ValueTextEquals("value"u8))
            return Value.ReadBase64(ref reader, "value");
        if (reader.ValueTextEquals("lease"u8))
            return ReadLease(ref reader);
        if (!IsRevisionField(ref reader))
            return UnknownField(ref reader);
        _hasRevision = true;
        return SkipRevision(ref reader);
    }

    protected override string? Complete()
    {
        // Many plain words are valid base64.
        if (!_hasRevision)
            return $"the revisions are missing; {SyntaxHint}";
        if (IsIgnored)
            notes.LeasedKeys++;
        else if (!Value.IsSet)
            notes.KeysWithoutValue++;
        return Key.IsSet ? null : base.Complete();
    }

    private string? ReadLease(ref Utf8JsonReader reader)
    {
        if (!TryReadNumber(ref reader, out bool isZero))
            return "lease must be a number";
        IsIgnored = !isZero;
        return null;
    }
}
