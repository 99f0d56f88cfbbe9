using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>Remembers which keys the hotfixes in a table's release log have written or lifted.</summary>
internal static class HotfixEventKeys
{
    // Every step rewrites the whole log, so an event's keys get no more room than its message.
    private const int MaxBytes = 1024;

    /// <summary>Records the keys of the log's last event.</summary>
    public static void Record(Decision decision, IReadOnlyList<ByteString> keys)
    {
        EventKeys record = new() { Sequence = decision.Log[^1].Sequence };
        long bytes = 0;
        foreach (ByteString key in keys)
        {
            bytes += key.Length;
            if (bytes <= MaxBytes)
                record.Keys.Add(key);
            else
                record.MoreKeys++;
        }

        decision.EventKeys.Add(record);
    }

    /// <summary>Returns a copy of the event with its keys. It names no release and no ring, because a hotfix belongs to neither.</summary>
    public static ReleaseEvent Describe(Decision decision, ReleaseEvent entry)
    {
        EventKeys record = decision.EventKeys.FirstOrDefault(keys => keys.Sequence == entry.Sequence) ?? new();
        return new ReleaseEvent(entry) { Release = 0, RollbackTo = 0, Ring = "", Keys = { record.Keys }, MoreKeys = record.MoreKeys };
    }
}
