using System.Text;

namespace Regatta.Tables.Site;

/// <summary>A request to add a node to the site, change its address or remove it, as forwarded between nodes.</summary>
/// <remarks>Layout: <c>[format u8 = 1][id u8][address]</c>.</remarks>
/// <param name="Address">The node's new address; empty to remove the node.</param>
internal sealed record NodeChangeRequest(int NodeId, string Address)
{
    private const byte Format = 1;

    public byte[] Encode() => [Format, (byte)NodeId, .. Encoding.UTF8.GetBytes(Address)];

    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    public static NodeChangeRequest Decode(ReadOnlyMemory<byte> request)
    {
        if (request.Span is not [Format, var id, ..])
            throw new InvalidDataException("A message between nodes is malformed: invalid membership change.");
        return new NodeChangeRequest(id, Encoding.UTF8.GetString(request.Span[2..]));
    }
}
