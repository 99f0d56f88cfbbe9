using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Replication;

namespace Regatta.Server.Sites;

/// <summary>The order and the quorums of sets of witnesses. Pure.</summary>
internal static class WitnessSets
{
    /// <summary>The sites that vote, also those that are leaving.</summary>
    public static IEnumerable<string> AllNames(this WitnessSet set) => set.Sites.Names().Union(set.Former.Names());

    public static IEnumerable<string> Names(this IEnumerable<Witness> sites) => sites.Select(static site => site.Name);

    /// <exception cref="InvalidDataException">An epoch is malformed.</exception>
    public static bool IsOlderThan(this WitnessSet set, WitnessSet other) =>
        (CommandMessages.Read(set.Epoch), set.Version).CompareTo((CommandMessages.Read(other.Epoch), other.Version)) < 0;

    /// <summary>Whether most of the sites agree. During a change, most of the former ones must agree, too.</summary>
    public static bool HasMajority(this WitnessSet set, Func<Witness, bool> agrees) =>
        (set.Sites.Count == 0 || IsMost(set.Sites, agrees)) && (set.Former.Count == 0 || IsMost(set.Former, agrees));

    /// <summary>A site agrees if most of its voters do. So any two majorities of sites share a voter.</summary>
    public static bool HasMajority(this Witness site, Func<ByteString, bool> agrees) => IsMost(site.Voters.Values, agrees);

    private static bool IsMost<T>(ICollection<T> all, Func<T, bool> agrees) => 2 * all.Count(agrees) > all.Count;
}
