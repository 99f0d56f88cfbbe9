#:sdk Microsoft.NET.Sdk.Web
#:project ../../src/Regatta.Client.Configuration
#:property RestorePackagesWithLockFile=false
#:property PublishAot=false

// The application of tests/bench/settings. With --write-to it changes settings there; without, it prints the milliseconds of AddRegatta.

using System.Diagnostics;
using Microsoft.Extensions.Primitives;
using Regatta.Client;
using Regatta.Client.Configuration;

const int Changes = 200;

ConfigurationManager settings = WebApplication.CreateBuilder(args).Configuration;
long began = Stopwatch.GetTimestamp();
AddRegatta(settings);
TimeSpan start = Stopwatch.GetElapsedTime(began);
if (settings["write-to"] is not { } leaderSite)
{
    Console.WriteLine(settings[$"Setting{Changes}"] is null
        ? throw new InvalidDataException("the copy lacks a setting")
        : $"{start.TotalMilliseconds:F0}");
    return;
}

using RegattaClient client = new(ClientOptions.Of(leaderSite));
using SemaphoreSlim reloaded = new(0);
using IDisposable listening = ChangeToken.OnChange(((IConfiguration)settings).GetReloadToken, () => reloaded.Release());
List<double> delays = [];
for (int number = 1; number <= Changes; number++)
{
    began = Stopwatch.GetTimestamp();
    await client.Table("default").PutAsync($"shop/Setting{number}", "on");
    while (settings[$"Setting{number}"] is null)
        await reloaded.WaitAsync();
    delays.Add(Stopwatch.GetElapsedTime(began).TotalMilliseconds);
}

delays.Sort();
Console.WriteLine(
    $"{Changes} changes arrived after the start of their write: median {delays[Changes / 2]:F1} ms, at most {delays[^1]:F1} ms");

// A function of its own, so that the time includes the loading of Regatta's assemblies.
static void AddRegatta(ConfigurationManager settings) => settings.AddRegatta(options =>
{
    options.Client = ClientOptions.Of(settings["site"]!);
    options.Prefix = "shop/";
    options.SnapshotFile = settings["copy"];
});
