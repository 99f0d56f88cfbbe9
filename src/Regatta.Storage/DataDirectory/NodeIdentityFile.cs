using System.Buffers;
using System.Buffers.Binary;
using System.Collections.Immutable;
using System.Globalization;
using System.IO.Hashing;
using System.Text;
using System.Text.Json;
using Regatta.Core;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// Encodes and decodes <c>node.json</c>, the file that stores a <c>NodeIdentity</c>. It has a checksum over its fields, because an id with
/// a flipped bit would still parse.
/// </summary>
internal static class NodeIdentityFile
{
    internal static byte[] Encode(NodeIdentity identity)
    {
        var buffer = new ArrayBufferWriter<byte>();
        using (var json = new Utf8JsonWriter(buffer, new JsonWriterOptions { Indented = true, NewLine = "\n" }))
        {
            json.WriteStartObject();
            json.WriteNumber("formatVersion", identity.FormatVersion);
            json.WriteString("role", RoleName(identity.Role));
            json.WriteNumber("nodeId", identity.NodeId);
            json.WriteString("historyId", identity.HistoryId);
            json.WriteString("storeId", identity.StoreId);
            json.WriteString("state", StateName(identity.State));
            json.WriteStartArray("founders");
            foreach (Guid founder in identity.Founders)
                json.WriteStringValue(founder);
            json.WriteEndArray();
            if (identity.PredecessorEpoch is { } epoch)
                json.WriteString("succeeds", FormatEpoch(epoch));
            json.WriteString("address", identity.ConfiguredAddress);
            WriteNodes(json, identity);
            json.WriteString("check", Checksum(identity));
            json.WriteEndObject();
        }

        buffer.Write("\n"u8);
        return buffer.WrittenSpan.ToArray();
    }

    /// <exception cref="StorageCorruptionException">The identity is damaged or incomplete.</exception>
    /// <exception cref="StorageRefusedException">This build cannot read the file's version.</exception>
    internal static NodeIdentity Decode(string path, ReadOnlyMemory<byte> content)
    {
        try
        {
            using JsonDocument json = JsonDocument.Parse(content);
            JsonElement root = json.RootElement;
            int version = root.GetProperty("formatVersion").GetInt32();
            if (StorageVersion.DescribeUnreadable(path, version) is { } mismatch)
                throw new StorageRefusedException($"{mismatch}. Nothing was changed. {StorageVersion.AdviseOnDirectory(version)}.");
            NodeIdentity identity = Read(root) with
            {
                PredecessorEpoch = ReadPredecessorEpoch(root),
                ConfiguredAddress = root.GetProperty("address").GetString() ?? "",
                InitialNodeIds = ReadInitialNodeIds(root),
                Nodes = ReadNodes(root),
                FormatVersion = version,
            };
            if (root.GetProperty("check").GetString() != Checksum(identity))
                throw CorruptionError(path, null);
            return identity;
        }
        catch (Exception e) when (e is JsonException or KeyNotFoundException or FormatException or InvalidOperationException)
        {
            throw CorruptionError(path, e);
        }
    }

    private static NodeIdentity Read(JsonElement root) => new(
        root.GetProperty("role").GetString() switch
        {
            "leader" => NodeRole.Leader,
            "follower" => NodeRole.Follower,
            var other => throw new FormatException($"the field 'role' is '{other}', but must be 'leader' or 'follower'"),
        },
        root.GetProperty("nodeId").GetInt64(),
        root.GetProperty("historyId").GetGuid(),
        root.GetProperty("storeId").GetGuid(),
        ParseState(root.GetProperty("state").GetString()),
        [.. root.GetProperty("founders").EnumerateArray().Select(founder => founder.GetGuid())]);

    private static SiteEpoch? ReadPredecessorEpoch(JsonElement root)
    {
        if (!root.TryGetProperty("succeeds", out JsonElement epoch))
            return null;
        if (epoch.GetString()?.Split(' ') is not [var number, var site, var promotedBy])
            throw new FormatException("the JSON field 'succeeds' must hold an epoch number and two GUIDs, separated by spaces");
        return new SiteEpoch(long.Parse(number, CultureInfo.InvariantCulture), Guid.Parse(site), Guid.Parse(promotedBy));
    }

    private static string FormatEpoch(SiteEpoch epoch) =>
        string.Create(CultureInfo.InvariantCulture, $"{epoch.Number} {epoch.Site} {epoch.PromotedBy}");

    private static void WriteNodes(Utf8JsonWriter json, NodeIdentity identity)
    {
        json.WriteString("firstNodes", string.Join(',', identity.InitialNodeIds));
        json.WriteStartObject("nodes");
        foreach ((long id, string address) in identity.Nodes)
            json.WriteString(id.ToString(CultureInfo.InvariantCulture), address);
        json.WriteEndObject();
    }

    private static ImmutableArray<long> ReadInitialNodeIds(JsonElement root) =>
        [.. (root.GetProperty("firstNodes").GetString() ?? "").Split(',', StringSplitOptions.RemoveEmptyEntries)
            .Select(static id => long.Parse(id, CultureInfo.InvariantCulture))];

    private static ImmutableSortedDictionary<long, string> ReadNodes(JsonElement root) =>
        root.GetProperty("nodes").EnumerateObject().ToImmutableSortedDictionary(
            static node => long.Parse(node.Name, CultureInfo.InvariantCulture), static node => node.Value.GetString() ?? "");

    internal static string RoleName(NodeRole role) => role == NodeRole.Leader ? "leader" : "follower";

    private static string StateName(NodeState state) => state switch
    {
        NodeState.New => "new",
        NodeState.RecoveringLostDisk => "recovering",
        NodeState.Detaching => "detaching",
        _ => "member",
    };

    private static NodeState ParseState(string? name) => name switch
    {
        "new" => NodeState.New,
        "recovering" => NodeState.RecoveringLostDisk,
        "member" => NodeState.Member,
        "detaching" => NodeState.Detaching,
        _ => throw new FormatException($"the field 'state' has the unknown value '{name}'"),
    };

    private static string Checksum(NodeIdentity identity)
    {
        string fields = string.Join(
            ' ', identity.FormatVersion, RoleName(identity.Role), identity.NodeId, identity.HistoryId, identity.StoreId,
            StateName(identity.State), string.Join(',', identity.Founders),
            identity.PredecessorEpoch is { } epoch ? FormatEpoch(epoch) : "",
            identity.ConfiguredAddress, string.Join(',', identity.InitialNodeIds),
            string.Join(',', identity.Nodes.Select(static node => $"{node.Key}={node.Value}")));
        Span<byte> hash = stackalloc byte[8];
        BinaryPrimitives.WriteUInt64BigEndian(hash, XxHash3.HashToUInt64(Encoding.UTF8.GetBytes(fields)));
        return Convert.ToHexStringLower(hash);
    }

    private static StorageCorruptionException CorruptionError(string path, Exception? cause)
    {
        const string Advice = "is damaged or was edited by hand: restore it from a copy, or give the node an empty data directory";
        return cause is null ? new($"{path} {Advice}.") : new($"{path} {Advice}.", cause);
    }
}
