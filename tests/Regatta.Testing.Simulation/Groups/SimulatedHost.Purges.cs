using Regatta.Core;
using Regatta.Tables.Hosting;

namespace Regatta.Testing.Simulation.Groups;

// There are no files, so a purge only shortens the changelog.
internal sealed partial class SimulatedHost : IGroupPurges
{
    public IGroupPurges Purges => this;

    public IEnumerable<string> QuarantinePaths => ReplacedCopies.Select(static one => one.QuarantineDirectory).Distinct();

    public long? GetPurgedRevision(long groupId) => _groups.GetValueOrDefault(groupId)?.Replica.PurgedThrough;

    public bool IsDeletedGroupPurged(long groupId) => !Disk.Tables.ContainsKey(groupId);

    public IEnumerable<string> ListExtraCopies(long groupId) => [];

    public Task<string?> PurgeAsync(long groupId, long throughRevision, CancellationToken cancellationToken)
    {
        if (_stopped.IsCancellationRequested || !_groups.TryGetValue(groupId, out SimulatedGroup? group))
            throw new TableClosedException($"Group {groupId} does not run.");
        group.Replica.Purge(throughRevision);
        return Task.FromResult<string?>(null);
    }

    public Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deletedGroups, CancellationToken cancellationToken) =>
        Task.FromResult<string?>(null);
}
