using Regatta.Core;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>The two states of a damaged table in docs/design/storage.md#damaged-tables.</summary>
public enum TableDamage
{
    /// <summary>The scrub has found a bad block that no read needs. The table works, but supplies no snapshot.</summary>
    Open,

    /// <summary>The table cannot be opened.</summary>
    Closed,
}

/// <param name="State">The last state that the node has applied.</param>
public sealed record DamagedTable(long GroupId, TableDamage Damage, AppliedState State, AppliedState Flushed);
