using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;

namespace Regatta.Server.Promotions;

/// <param name="Content">An encoded <see cref="InventoryResponse"/>. Nodes with the same revisions share it.</param>
/// <param name="ReceivedAt">A value of <see cref="HealthReportCache.Uptime"/>.</param>
internal sealed record PushedInventory(Guid Site, string SiteName, ByteString Hash, ByteString Content, TimeSpan ReceivedAt);

/// <summary>Keeps the latest inventory that each node without an address has pushed, in bounded memory. Thread-safe.</summary>
internal sealed class PushedInventories(HealthReportCache reports)
{
    private const int MaxNodes = 10_000;
    private const int MaxContentBytes = 16 << 20;

    // A node pushes every second while it cannot follow. Only entries that are older than this make room for others.
    private static readonly TimeSpan MinEvictionAge = TimeSpan.FromMinutes(1);

    private readonly Lock _gate = new();
    private readonly Dictionary<(Guid Site, ulong Node), PushedInventory> _byNode = [];

    public WakeAllSignal Changed { get; } = new();

    public PushedInventory[] All
    {
        get
        {
            lock (_gate)
                return [.. _byNode.Values];
        }
    }

    public static ByteString HashOf(ByteString content) => ByteString.CopyFrom(SHA256.HashData(content.Span));

    /// <exception cref="InvalidDataException">The push is malformed.</exception>
    /// <exception cref="ServerException">There is no room for it.</exception>
    public InventoryPushResponse Add(InventoryPush push)
    {
        if (push.Node is not { } node || !UntrustedText.IsSafeName(node.SiteName))
            throw new InvalidDataException("the field 'node' must describe the calling node");
        (Guid Site, ulong Node) key = (CommandProtoMapper.Id(node.Site), node.NodeId);
        ByteString? sent = push.Inventory is { } inventory ? Encode(inventory) : null;
        ByteString hash = sent is null ? push.Hash : HashOf(sent);
        lock (_gate)
        {
            ByteString? known = FindContent(key, hash);
            if ((known ?? sent) is not { } content)
                return new InventoryPushResponse { NeedsInventory = true };
            if (known is null || !_byNode.ContainsKey(key))
                MakeRoom(known is null ? content.Length : 0);
            _byNode[key] = new PushedInventory(
                key.Site, SiteNodeRecord.GetDisplayName(key.Site, node.SiteName), hash, content, reports.Uptime);
        }

        Changed.Raise();
        return new InventoryPushResponse();
    }

    private static ByteString Encode(InventoryResponse inventory)
    {
        if (inventory.Catalogue is null)
            throw new InvalidDataException("the inventory lacks the catalogue");
        // A malformed epoch must fail this call, and not a promotion.
        foreach (InventoryTable table in TableCopyRanking.AllRowsOf(inventory))
            _ = CommandProtoMapper.FromProto(table.Epoch);
        return inventory.ToByteString();
    }

    private ByteString? FindContent((Guid, ulong) key, ByteString hash)
    {
        if (_byNode.GetValueOrDefault(key) is { } own && own.Hash == hash)
            return own.Content;
        return _byNode.Values.FirstOrDefault(other => other.Hash == hash)?.Content;
    }

    private int CountContentBytes() => _byNode.Values.DistinctBy(static one => one.Hash).Sum(static one => one.Content.Length);

    private bool HasRoom(int bytes) => _byNode.Count < MaxNodes && (bytes == 0 || CountContentBytes() + bytes <= MaxContentBytes);

    private void MakeRoom(int bytes)
    {
        if (HasRoom(bytes))
            return;
        foreach (var old in _byNode.Where(entry => reports.Uptime - entry.Value.ReceivedAt > MinEvictionAge))
            _byNode.Remove(old.Key);
        if (!HasRoom(bytes))
            throw new ServerException(ErrorKind.Overloaded, "this node has no room for further inventories");
    }
}
