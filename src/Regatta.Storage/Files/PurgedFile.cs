using System.Globalization;
using System.Text;

namespace Regatta.Storage.Files;

/// <summary>
/// The file <c>PURGED</c> beside a database: a table's purged revision, or the deleted groups that have left the Raft log. It has one
/// number per line, and is written last. Checkpoints do not contain it. If it is lost, the purge runs again.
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

    /// <summary>Durable when it returns, and so are earlier deletions of files in the directory.</summary>
    public static void Write(string directory, IEnumerable<long> numbers)
    {
        DurableFile.SyncDirectory(directory);
        DurableFile.Replace(Path.Combine(directory, Name), Encoding.ASCII.GetBytes(string.Join('\n', numbers)));
    }
}
