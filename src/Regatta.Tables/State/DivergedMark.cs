using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// A file in the directory of a table's state that says: this state differs from a leader's. With it a node that restarts without a
/// majority does not serve the state. It leaves with the state when that is replaced.
/// </summary>
internal static class DivergedMark
{
    /// <summary>Durable when it returns.</summary>
    public static void Set(string state)
    {
        if (!IsIn(state))
            DurableFile.Replace(PathIn(state), []);
    }

    public static bool IsIn(string state) => File.Exists(PathIn(state));

    public static void Clear(string state)
    {
        try
        {
            File.Delete(PathIn(state));
        }
        catch (IOException)
        {
            // The state is being deleted. A mark that stays only makes the next start wait for a majority.
        }
    }

    private static string PathIn(string state) => Path.Combine(state, "diverged");
}
