namespace Regatta.Core;

/// <summary>
/// Selects how much of each revision a changelog reader returns: only the changes, or also details such as the keys of range deletes.
/// </summary>
public enum ChangeParts
{
    /// <summary>Its effects, in one record.</summary>
    Effects,

    /// <summary>Also the keys that its range deletes removed, in records that follow.</summary>
    RemovedKeys,

    /// <summary>Also what it has replaced, as far as that was saved, and who has written it.</summary>
    All,
}
