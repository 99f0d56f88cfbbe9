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
            json.WriteNumber("formatVersion", FormatVersion.Current);
            json.WriteString("role", RoleName(identity.Role));
            json.WriteNumber("nodeId", identity.NodeId);
            json.WriteString("historyId", identity.History);
            json.WriteString("storeId", identity.Store);
            json.WriteString("state", StateName(identity.State));
            json.WriteStartArray("founders");
            foreach (Guid founder in identity.Founders)
                json.WriteStringValue(founder);
            json.WriteEndArray();
            if (identity.Succeeds is { } epoch)
                json.WriteString("succeeds", Text(epoch));
            json.WriteString("address", identity.ConfiguredAddress);
            WriteNodes(json, identity);
            json.WriteString("check", Check(identity));
            json.WriteEndObject();
        }

        buffer.Write("\n"u8);
        return buffer.WrittenSpan.ToArray();
    }

    /// <exception cref="StorageCorruptionException">The identity is damaged or incomplete.</exception>
    /// <exception cref="StorageRefusedException">The file has another format version.</exception>
    internal static NodeIdentity Decode(string path, ReadOnlyMemory<byte> content)
    {
        try
        {
            using JsonDocument json = JsonDocument.Parse(content);
            JsonElement root = json.RootElement;
            if (FormatVersion.Mismatch(path, root.GetProperty("formatVersion").GetInt32()) is { } mismatch)
                throw new StorageRefusedException(
                    $"{mismatch}. Nothing was changed. Choose an empty data directory, or {FormatVersion.HowToMove}.");
            NodeIdentity identity = Read(root) with
            {
                Succeeds = Succeeds(root),
                ConfiguredAddress = root.GetProperty("address").GetString() ?? "",
                FirstNodes = FirstNodes(root),
                Nodes = Nodes(root),
            };
            return root.GetProperty("check").GetString() == Check(identity) ? identity : throw Damaged(path, null);
        }
        catch (Exception e) when (e is JsonException or KeyNotFoundException or FormatException or InvalidOperationException)
        {
            throw Damaged(path, e);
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
        State(root.GetProperty("state").GetString()),
        [.. root.GetProperty("founders").EnumerateArray().Select(founder => founder.GetGuid())]);

    private static SiteEpoch? Succeeds(JsonElement root) =>
        !root.TryGetProperty("succeeds", out JsonElement epoch) ? null
        : epoch.GetString()?.Split(' ') is [var number, var site, var by]
            ? new SiteEpoch(long.Parse(number, CultureInfo.InvariantCulture), Guid.Parse(site), Guid.Parse(by))
            : throw new FormatException("the JSON field 'succeeds' must hold an epoch number and two GUIDs, separated by spaces");

    private static string Text(SiteEpoch epoch) => string.Create(CultureInfo.InvariantCulture, $"{epoch.Number} {epoch.Site} {epoch.By}");

    private static void WriteNodes(Utf8JsonWriter json, NodeIdentity identity)
    {
        json.WriteString("firstNodes", string.Join(',', identity.FirstNodes));
        json.WriteStartObject("nodes");
        foreach ((long id, string address) in identity.Nodes)
            json.WriteString(id.ToString(CultureInfo.InvariantCulture), address);
        json.WriteEndObject();
    }

    private static ImmutableArray<long> FirstNodes(JsonElement root) =>
        [.. (root.GetProperty("firstNodes").GetString() ?? "").Split(',', StringSplitOptions.RemoveEmptyEntries)
            .Select(static id => long.Parse(id, CultureInfo.InvariantCulture))];

    private static ImmutableSortedDictionary<long, string> Nodes(JsonElement root) =>
        root.GetProperty("nodes").EnumerateObject().ToImmutableSortedDictionary(
            static node => long.Parse(node.Name, CultureInfo.InvariantCulture), static node => node.Value.GetString() ?? "");

    internal static string RoleName(NodeRole role) => role == NodeRole.Leader ? "leader" : "follower";

    private static string StateName(NodeState state) => state switch
    {
        NodeState.New => "new",
        NodeState.Recovering => "recovering",
        NodeState.Detaching => "detaching",
        _ => "member",
    };

    private static NodeState State(string? name) => name switch
    {
        "new" => NodeState.New,
        "recovering" => NodeState.Recovering,
        "member" => NodeState.Member,
        "detaching" => NodeState.Detaching,
        _ => throw new FormatException($"the field 'state' has the unknown value '{name}'"),
    };

    private static string Check(NodeIdentity identity)
    {
        string fields = string.Join(
            ' ', FormatVersion.Current, RoleName(identity.Role), identity.NodeId, identity.History, identity.Store,
            StateName(identity.State), string.Join(',', identity.Founders), identity.Succeeds is { } epoch ? Text(epoch) : "",
            identity.ConfiguredAddress, string.Join(',', identity.FirstNodes),
            string.Join(',', identity.Nodes.Select(static node => $"{node.Key}={node.Value}")));
        Span<byte> hash = stackalloc byte[8];
        BinaryPrimitives.WriteUInt64BigEndian(hash, XxHash3.HashToUInt64(Encoding.UTF8.GetBytes(fields)));
        return Convert.ToHexStringLower(hash);
    }

    private static StorageCorruptionException Damaged(string path, Exception? cause)
    {
        const string Advice = "is damaged or was edited by hand: restore it from a copy, or give the node an empty data directory";
        return cause is null ? new($"{path} {Advice}.") : new($"{path} {Advice}.", cause);
    }
}
