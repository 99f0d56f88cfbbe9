namespace Regatta.Core;

public enum ChangeParts
{
    /// <summary>One record per revision, with the changes and their author and time (<see cref="CommandOrigin"/>).</summary>
    ChangesAndOrigin,

    /// <summary>Each revision's changes, followed by records that list the keys removed by its range deletes.</summary>
    WithRemovedKeys,

    /// <summary>
    /// Each revision's changes, the keys removed by its range deletes, and the values that it overwrote or deleted, if the changelog has
    /// copies of them.
    /// </summary>
    All,

    /// <summary>Like <see cref="All"/>, but a value that is stored apart from its key is not read, and is empty in the records.</summary>
    AllWithoutLargeValues,
}
