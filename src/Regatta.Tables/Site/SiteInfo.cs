using System.Collections.Immutable;

namespace Regatta.Tables.Site;

/// <summary>
/// The message in which nodes tell each other which site they belong to: the history id (a random id made when the leader site was
/// created), the sender's disk id, and the ids of the disks that the site was created with. Layout:
/// <c>[format u8 = 2][has all data u8][history][own store][founders]</c>, ids of 16 bytes.
/// </summary>
/// <param name="History">Empty: none.</param>
/// <param name="HasAllData">The node has all that it ever promised: its disk was not lost, and is no older copy.</param>
internal sealed record SiteInfo(Guid History, Guid Store, ImmutableArray<Guid> Founders, bool HasAllData)
{
    private const byte Format = 2;
    private const int IdBytes = 16;
    private const int IdsAt = 2;

    public byte[] Encode() =>
    [
        Format, HasAllData ? (byte)1 : (byte)0, .. History.ToByteArray(), .. Store.ToByteArray(),
        .. Founders.SelectMany(founder => founder.ToByteArray()),
    ];

    /// <exception cref="InvalidDataException">It is no such message.</exception>
    public static SiteInfo Decode(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> bytes = message.Span;
        if (bytes.Length < IdsAt + (2 * IdBytes) || bytes[0] != Format || (bytes.Length - IdsAt) % IdBytes != 0)
            throw new InvalidDataException("A message between nodes is malformed: it does not tell of a site.");
        Guid[] ids = new Guid[(bytes.Length - IdsAt) / IdBytes];
        for (int i = 0; i < ids.Length; i++)
            ids[i] = new Guid(bytes.Slice(IdsAt + (i * IdBytes), IdBytes));
        return new SiteInfo(ids[0], ids[1], [.. ids[2..]], bytes[1] == 1);
    }
}
