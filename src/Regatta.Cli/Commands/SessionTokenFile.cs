using System.Text;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>Keeps a session (read-your-writes, monotonic reads) across commands: saves its token to a file after each change.</summary>
internal static class SessionTokenFile
{
    /// <summary>Resumes the session saved in the file, or starts a new one if the file does not exist.</summary>
    /// <param name="errors">
    /// Receives a warning if the session token cannot be saved after a request. The request itself is not affected.
    /// </param>
    /// <exception cref="CommandException">The file does not contain a session token.</exception>
    public static Session Open(string path, TextWriter errors)
    {
        try
        {
            string savedToken = path.Length > 0 && !Path.Exists(path) ? "" : FileArgumentReader.ReadText(path).Trim();
            return Session.Resume(savedToken, token => Write(path, token, errors));
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError(
                $"--session: {path} is not a session file: {e.Message}", "use another file, or delete this one to start a new session");
        }
    }

    private static void Write(string path, string token, TextWriter errors)
    {
        try
        {
            using AtomicFileWriter file = AtomicFileWriter.Create(path);
            file.Stream.Write(Encoding.ASCII.GetBytes(token + "\n"));
            file.Commit();
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException or CommandException)
        {
            errors.WriteLine($"warning: --session: {path} could not be written, so the session does not include this command: {e.Message}");
        }
    }
}
