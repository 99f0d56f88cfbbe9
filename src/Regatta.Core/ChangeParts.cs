namespace Regatta.Core;

/// <summary>
/// Selects how much of each revision a changelog reader returns: only the changes, or also details such as the keys of range deletes.
/// </summary>
public enum ChangeParts
{
    /// <summary>Its effects and its <see cref="CommandOrigin"/>, in one record.</summary>
    Effects,

    /// <summary>Its effects and the keys that its range deletes removed, in records that follow.</summary>
    RemovedKeys,

    /// <summary>All of these, and the records that it replaced if they were saved.</summary>
    All,
}
