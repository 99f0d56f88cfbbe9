using System.Globalization;
using System.Text;

namespace Regatta.Storage.Files;

/// <summary>
/// Reads and writes the file <c>PURGED</c>, which records that history has been physically removed from a database's files. For a table it
/// holds the last purged revision; for the Raft log, the ids of the purged groups, one per line. It is written after the purge and is not
/// part of checkpoints. If it is lost, the purge runs again.
/// </summary>
public static class PurgedFile
{
    private const string Name = "PURGED";

    public static IEnumerable<long> Read(string directory)
    {
        string path = Path.Combine(directory, Name);
        foreach (string line in File.Exists(path) ? File.ReadAllLines(path) : [])
        {
            if (long.TryParse(line, NumberStyles.None, CultureInfo.InvariantCulture, out long number))
                yield return number;
        }
    }

    /// <summary>
    /// Writes the file durably. Syncs the directory first, so that files deleted by the purge cannot reappear after a crash.
    /// </summary>
    public static void Write(string directory, IEnumerable<long> numbers)
    {
        DurableFile.SyncDirectory(directory);
        DurableFile.Replace(Path.Combine(directory, Name), Encoding.ASCII.GetBytes(string.Join('\n', numbers)));
    }
}
