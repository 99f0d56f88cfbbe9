using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Replication;

namespace Regatta.Server.Leadership;

/// <summary>Compares the versions of witness sets, and decides whether votes form a quorum. Pure.</summary>
internal static class WitnessSets
{
    /// <summary>The names of all witness sites, including those that an ongoing change is removing.</summary>
    public static IEnumerable<string> AllNames(this WitnessSet set) => set.Sites.Names().Union(set.Former.Names());

    public static IEnumerable<string> Names(this IEnumerable<Witness> sites) => sites.Select(static site => site.Name);

    /// <summary>Compares the epochs first, then the versions.</summary>
    /// <exception cref="InvalidDataException">An epoch is malformed.</exception>
    public static bool IsOlderThan(this WitnessSet set, WitnessSet other) =>
        (CommandProtoMapper.FromProto(set.Epoch), set.Version).CompareTo((CommandProtoMapper.FromProto(other.Epoch), other.Version)) < 0;

    /// <summary>
    /// Whether a majority of the witness sites agrees. While the set is changing, a majority of the old set must agree too.
    /// </summary>
    public static bool HasMajority(this WitnessSet set, Func<Witness, bool> agrees) =>
        (set.Sites.Count == 0 || IsMajority(set.Sites, agrees)) && (set.Former.Count == 0 || IsMajority(set.Former, agrees));

    /// <summary>
    /// Whether a majority of a witness site's nodes agrees. Requiring a majority within each site ensures that any two quorums of sites
    /// have at least one node in common.
    /// </summary>
    public static bool HasMajority(this Witness site, Func<ByteString, bool> agrees) => IsMajority(site.Voters.Values, agrees);

    private static bool IsMajority<T>(ICollection<T> voters, Func<T, bool> agrees) => 2 * voters.Count(agrees) > voters.Count;
}
