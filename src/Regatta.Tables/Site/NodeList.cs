using System.Collections.Immutable;
using System.Text;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// The desired membership of the site. Every Raft group changes its own members to match this list. The list is created when an operator
/// first changes the site's nodes, and is stored in the catalogue's Raft configuration entries.
/// </summary>
/// <param name="RemovedIds">Ids of removed nodes. They are never reused, because a removed node may come back with its old disk.</param>
/// <param name="LastGroupIdAtVoterChange">
/// The highest group id at the time when the catalogue's voters last changed. Newer groups start with the catalogue's members. Groups up to
/// this id record their members in their own logs; a node that lacks the log learns the members from the leader.
/// </param>
internal sealed record NodeList(ImmutableArray<ListedNode> Nodes, NodeSet RemovedIds, long LastGroupIdAtVoterChange)
{
    private const byte Format = 1;

    public NodeSet Ids => NodeSet.Of(Nodes.Select(static node => node.Id));

    /// <summary>The nodes that have connected at least once, and so can be members of Raft groups.</summary>
    public NodeSet EverConnectedIds => NodeSet.Of(Nodes.Where(static node => node.StoreId is not null).Select(static node => node.Id));

    public ListedNode? Find(long id) => Nodes.FirstOrDefault(node => node.Id == id);

    /// <summary>Returns null if no node list is attached to the Raft configuration.</summary>
    /// <exception cref="InvalidDataException">The encoded list is damaged.</exception>
    public static NodeList? Decode(GroupMembers? members)
    {
        if (members is null || members.Metadata.IsEmpty)
            return null;
        using BinaryReader reader = new(new MemoryStream(members.Metadata.ToArray()), Encoding.UTF8);
        try
        {
            if (reader.ReadByte() != Format)
                throw new InvalidDataException("The list of the site's nodes has an unknown format.");
            NodeSet removedIds = new(reader.ReadUInt64());
            long lastGroupId = reader.ReadInt64();
            ListedNode[] nodes = new ListedNode[reader.ReadByte()];
            for (int i = 0; i < nodes.Length; i++)
            {
                int id = reader.ReadByte();
                bool hasStoreId = reader.ReadBoolean();
                Guid storeId = new(reader.ReadBytes(16));
                nodes[i] = new ListedNode(id, reader.ReadString(), hasStoreId ? storeId : null);
            }

            return new NodeList([.. nodes], removedIds, lastGroupId);
        }
        catch (Exception e) when (e is EndOfStreamException or ArgumentException)
        {
            throw new InvalidDataException($"The list of the site's nodes is damaged: {e.Message}", e);
        }
    }

    /// <summary>Asks all connected peers for their node lists, and returns the lists that arrive in time.</summary>
    public static async Task<NodeList[]> QueryPeersAsync(
        IEnumerable<IPeer> peers, TimeSpan timeout, TimeProvider time, CancellationToken cancellationToken)
    {
        NodeList?[] lists = await Task.WhenAll(peers.Where(static peer => peer.IsConnected).Select(async peer =>
        {
            using TimeLimit deadline = new(timeout, time, cancellationToken);
            try
            {
                return Decode(
                    await MembersRequest.SendAsync(peer, SiteMembership.CatalogueGroupId, 0, deadline.Token).ConfigureAwait(false));
            }
            catch (Exception e)
                when (e is IOException or InvalidDataException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
            {
                // Ignore this peer's failure; another peer may have the list.
                return null;
            }
        })).ConfigureAwait(false);
        return [.. lists.OfType<NodeList>()];
    }

    /// <summary>
    /// Encodes the list as <c>[format u8][removed node ids, u64 bit set][last group i64][count u8]</c>, followed for each node by <c>[id
    /// u8][has data directory id u8][data directory id, 16 bytes][length-prefixed address]</c>.
    /// </summary>
    public byte[] Encode()
    {
        MemoryStream bytes = new();
        using BinaryWriter writer = new(bytes, Encoding.UTF8);
        writer.Write(Format);
        writer.Write(RemovedIds.Bits);
        writer.Write(LastGroupIdAtVoterChange);
        writer.Write((byte)Nodes.Length);
        foreach (ListedNode node in Nodes)
        {
            writer.Write((byte)node.Id);
            writer.Write(node.StoreId is not null);
            writer.Write((node.StoreId ?? Guid.Empty).ToByteArray());
            writer.Write(node.Address);
        }

        return bytes.ToArray();
    }
}

/// <param name="Address">The HOST:PORT at which the other nodes reach it.</param>
/// <param name="StoreId">
/// The id of the data directory with which the node joined the site. While the node still has that directory, it cannot have lost votes or
/// acknowledged entries. The value is <c>Guid.Empty</c> for a founding node, and null for a node that has not connected yet.
/// </param>
internal sealed record ListedNode(int Id, string Address, Guid? StoreId);
