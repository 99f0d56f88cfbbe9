using Regatta.Core;
using Regatta.Tables.Hosting;

namespace Regatta.Testing.Simulation.Groups;

// There are no files, so a purge only shortens the changelog.
internal sealed partial class SimulatedHost : IGroupPurges
{
    public IGroupPurges Purges => this;

    public IEnumerable<string> Quarantined => Replaced.Select(static one => one.Directory).Distinct();

    public long? PurgedThrough(long groupId) => _groups.GetValueOrDefault(groupId)?.Replica.PurgedThrough;

    public bool IsGone(long groupId) => !Disk.Tables.ContainsKey(groupId);

    public IEnumerable<string> OtherStates(long groupId) => [];

    public Task<string?> PurgeAsync(long groupId, long through, CancellationToken cancellationToken)
    {
        if (_stopped.IsCancellationRequested || !_groups.TryGetValue(groupId, out SimulatedGroup? group))
            throw new TableClosedException($"Group {groupId} does not run.");
        group.Replica.Purge(through);
        return Task.FromResult<string?>(null);
    }

    public Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deleted, CancellationToken cancellationToken) =>
        Task.FromResult<string?>(null);
}
