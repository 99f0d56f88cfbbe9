using System.Buffers.Binary;
using System.Collections.Immutable;
using Regatta.Storage.DataDirectory;

namespace Regatta.Tables.Site;

/// <summary>
/// The message in which a node tells another which site it belongs to and whether its data is complete. Starting nodes use it to decide
/// whether to create a site, join one or recover.
/// </summary>
/// <remarks>
/// Layout: <c>[format u8 = 2][has all data u8][history][store][founders]</c>; each id has 16 bytes. With a pending administrator, the
/// prefix <c>[format u8 = 3][length u16 LE][request]</c> comes first, so a node that cannot write the rule does not join.
/// </remarks>
/// <param name="HistoryId">The random id generated when the leader site was created; empty if the sender belongs to no site yet.</param>
/// <param name="StoreId">The id of the sender's data directory.</param>
/// <param name="Founders">The ids of the data directories of the nodes that created the site.</param>
/// <param name="HasAllData">
/// The sender still has all its votes and acknowledged Raft entries: its data directory was neither lost nor restored from a copy, or
/// the node has since fetched the data, or has formed a quorum with other copies.
/// </param>
internal sealed record NodeSiteInfo(Guid HistoryId, Guid StoreId, ImmutableArray<Guid> Founders, bool HasAllData)
{
    private const byte Format = 2;
    private const byte FormatWithAdministrator = 3;
    private const int RequestOffset = 1 + sizeof(ushort);
    private const int IdBytes = 16;
    private const int GuidsOffset = 2;

    /// <summary>The site's first administrator, until the sender knows that the catalogue has that rule.</summary>
    public SiteInitRequest? PendingAdministrator { get; init; }

    public byte[] Encode() =>
    [
        .. EncodeAdministrator(),
        Format, HasAllData ? (byte)1 : (byte)0, .. HistoryId.ToByteArray(), .. StoreId.ToByteArray(),
        .. Founders.SelectMany(founder => founder.ToByteArray()),
    ];

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static NodeSiteInfo Decode(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> bytes = message.Span;
        SiteInitRequest? administrator = null;
        if (bytes is [FormatWithAdministrator, _, _, ..])
        {
            int end = Math.Min(RequestOffset + BinaryPrimitives.ReadUInt16LittleEndian(bytes[1..]), bytes.Length);
            administrator = SiteInitRequest.Decode(bytes[RequestOffset..end]);
            bytes = bytes[end..];
        }

        if (bytes.Length < GuidsOffset + (2 * IdBytes) || bytes[0] != Format || (bytes.Length - GuidsOffset) % IdBytes != 0)
            throw new InvalidDataException("A message between nodes is malformed: invalid site description.");
        Guid[] ids = new Guid[(bytes.Length - GuidsOffset) / IdBytes];
        for (int i = 0; i < ids.Length; i++)
            ids[i] = new Guid(bytes.Slice(GuidsOffset + (i * IdBytes), IdBytes));
        return new NodeSiteInfo(ids[0], ids[1], [.. ids[2..]], bytes[1] == 1) { PendingAdministrator = administrator };
    }

    private byte[] EncodeAdministrator()
    {
        if (PendingAdministrator?.Encode() is not { } request)
            return [];
        byte[] prefix = [FormatWithAdministrator, 0, 0, .. request];
        BinaryPrimitives.WriteUInt16LittleEndian(prefix.AsSpan(1), checked((ushort)request.Length));
        return prefix;
    }
}
