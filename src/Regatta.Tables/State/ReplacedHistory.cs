using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// Records which revisions a node gave up when its diverged copy of a table was replaced by that of the Raft leader or of a new leader
/// site. The old copy stays in the quarantine directory with this record until an operator deletes it.
/// </summary>
/// <param name="Table">The table's name at that time.</param>
/// <param name="FirstRevision">
/// The first revision that this node had applied and that the site no longer has, or may not have; above
/// <paramref name="LastRevision"/> if there is none.
/// </param>
/// <param name="LastRevision">The last revision that this node had applied.</param>
/// <param name="LeaderNodeId">The Raft leader that sent the replacement; 0 if it came from the leader site.</param>
public sealed record ReplacedHistory(string Table, long FirstRevision, long LastRevision, long LeaderNodeId, DateTimeOffset At)
{
    private const string FileName = "replaced.json";

    /// <summary>Number of the site epoch whose leader site has other revisions; 0: the state was replaced for another reason.</summary>
    public long Epoch { get; init; }

    /// <summary>The site may no longer have the table, so the state is deleted instead of quarantined.</summary>
    public bool IsErased { get; init; }

    /// <summary>Whether revisions were lost that clients may have seen.</summary>
    public bool HasLostRevisions => FirstRevision <= LastRevision;

    /// <summary>All former states that are quarantined on a node.</summary>
    internal static IReadOnlyList<ReplacedState> All(NodeDirectory directory)
    {
        if (!Directory.Exists(directory.QuarantineRoot))
            return [];
        List<ReplacedState> all = [];
        foreach (string group in Directory.EnumerateDirectories(directory.QuarantineRoot).Order(StringComparer.Ordinal))
        {
            string states = Path.Combine(group, GroupQuarantine.StatesName);
            if (Directory.Exists(states))
                all.AddRange(Directory.EnumerateDirectories(states).Where(IsIn).Select(state => (state, Read(state))).Where(static one =>
                    one.Item2 is not null).Select(one => new ReplacedState(GroupQuarantine.GroupOf(group), group, one.state, one.Item2!)));
        }

        return all;
    }

    /// <summary>
    /// What a table gives up when its state is replaced by that of a later site epoch: revisions that its former leader site had accepted
    /// and the new one did not have.
    /// </summary>
    /// <returns>Null: the new state has the whole history of the former one.</returns>
    internal static ReplacedHistory? GivenUp(string table, ITableReader former, ITableReader next, DateTimeOffset now)
    {
        long last = former.Revision;
        if (next.Epoch <= former.Epoch || last == 0)
            return null;
        // same < first difference <= different, if both changelogs reach back to it
        long same = 0;
        long different = Math.Min(last, next.Revision) + 1;
        while (different - same > 1)
        {
            long middle = same + ((different - same) / 2);
            (ChainRead ours, ChainRead theirs) = (former.ReadChain(middle), next.ReadChain(middle));
            if (ours.Found && theirs.Found && ours.Chain != theirs.Chain)
                different = middle;
            else
                same = middle;
        }

        bool isProven = former.ReadChain(same).Found && next.ReadChain(same).Found;
        return isProven && same == last
            ? null
            : new ReplacedHistory(table, isProven ? same + 1 : former.ReadChain(last).Oldest, last, 0, now) { Epoch = next.Epoch.Number };
    }

    /// <summary>Whether the state in a directory was replaced, or was going to be.</summary>
    internal static bool IsIn(string state) => File.Exists(Path.Combine(state, FileName));

    /// <summary>Deletes the record of a replacement that a crash prevented.</summary>
    internal static void Forget(string state) => File.Delete(Path.Combine(state, FileName));

    /// <summary>Durable when it returns.</summary>
    /// <param name="state">The directory of the state that will be replaced.</param>
    internal void Write(string state) =>
        DurableFile.Replace(Path.Combine(state, FileName), JsonSerializer.SerializeToUtf8Bytes(this, ReplacedJson.Default.ReplacedHistory));

    /// <summary>Null: the file was changed by hand.</summary>
    internal static ReplacedHistory? Read(string state)
    {
        try
        {
            return JsonSerializer.Deserialize(File.ReadAllBytes(Path.Combine(state, FileName)), ReplacedJson.Default.ReplacedHistory);
        }
        catch (Exception e) when (e is JsonException or IOException)
        {
            return null;
        }
    }
}

/// <summary>
/// An old copy of a table that was replaced because it had diverged, and is kept in the quarantine directory for the operator.
/// </summary>
/// <param name="GroupId">The id of the table's Raft group at the time; it may belong to another table now.</param>
/// <param name="Directory">The group's directory in the quarantine, which the operator deletes when the copy is no longer needed.</param>
/// <param name="Path">The subdirectory with the copy's files.</param>
public sealed record ReplacedState(long GroupId, string Directory, string Path, ReplacedHistory History);

/// <summary>The generated JSON serializer for <see cref="ReplacedHistory"/>.</summary>
[JsonSerializable(typeof(ReplacedHistory))]
internal sealed partial class ReplacedJson : JsonSerializerContext;
