namespace Regatta.Core;

/// <summary>Which parts of each changelog record to read.</summary>
public enum ChangeParts
{
    /// <summary>Its effects, in one record.</summary>
    Effects,

    /// <summary>Also the keys that its range deletes removed, in records that follow.</summary>
    RemovedKeys,

    /// <summary>Also what it has replaced, as far as that was saved, and who has written it.</summary>
    All,
}
