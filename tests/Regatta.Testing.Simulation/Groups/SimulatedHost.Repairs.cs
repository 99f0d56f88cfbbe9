using Regatta.Tables;
using Regatta.Tables.Repairs;

namespace Regatta.Testing.Simulation.Groups;

// Simulated tables have no files, and are never damaged.
internal sealed partial class SimulatedHost : IGroupRepairs
{
    public event Action? DamageFound
    {
        add { }
        remove { }
    }

    public IGroupRepairs Repairs => this;

    public IReadOnlyList<GroupSpec> Damaged => [];

    public string? DamageOf(long groupId) => null;

    public Task<string?> RepairAsync(long groupId, RepairUpstream? upstream, CancellationToken cancellationToken) =>
        Task.FromResult<string?>(null);

    public Task<TimeSpan> ScrubAsync(CancellationToken cancellationToken) => Task.FromResult(Timeout.InfiniteTimeSpan);
}
